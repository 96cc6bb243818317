package sim

import "github.com/treequorum/dmutex/node"

// Transcripts returns the scenarios that teach the algorithm, in the order in which to read them.
// Their drawings are the files in node/testdata/transcripts.
func Transcripts() []Scenario { return append(healthyTranscripts(), faultTranscripts()...) }

// healthyTranscripts show the algorithm while all nodes are up.
func healthyTranscripts() []Scenario {
	return []Scenario{
		{
			Name:    "tree",
			Shows:   "a free lock needs the grants of one path from the root to a leaf",
			length:  1,
			members: 7,
			clients: 1,
			plays:   pathGrantsFreeLock,
		},
		{
			Name:   "release",
			Shows:  "a member queues the second request, and grants it when the first one is released",
			length: 1,
			plays:  releaseGrantsWaiter,
		},
		{
			Name:    "queue",
			Shows:   "members serve requests in the order of their timestamps, and not of their arrival",
			length:  1,
			clients: 3,
			plays:   earlierRequestArrivesLater,
		},
		{
			Name:   "inquire",
			Shows:  "two clients each have a part of the quorum; Inquire and Yield prevent a deadlock",
			length: 1,
			plays:  laterRequestYields,
		},
		{
			Name:   "validate",
			Shows:  "a Release is lost; Validate finds the grant that nobody needs",
			length: 1,
			plays:  releaseIsLost,
		},
	}
}

// faultTranscripts show what happens when nodes fail, and how fencing tokens protect against that.
func faultTranscripts() []Scenario {
	return []Scenario{
		{
			Name:    "substitution",
			Shows:   "the root is down; a path through each of its children replaces it",
			length:  1,
			members: 7,
			clients: 1,
			plays:   rootIsSubstituted,
		},
		{
			Name:    "fallback",
			Shows:   "a whole path is down, so no tree quorum is left; a majority grants the lock",
			length:  1,
			members: 5,
			clients: 1,
			plays:   pathIsDown,
		},
		{
			Name:   "expiry",
			Shows:  "the lease of a partitioned holder expires before the members grant the lock again",
			length: 2,
			plays:  leaseExpires,
		},
		{
			Name:   "fencing",
			Shows:  "a majority commits each fencing token, so the next holder's token is higher",
			length: 1,
			plays:  tokensRise,
		},
		{
			Name:    "proposal",
			Shows:   "a caller announces that it wants a fencing token, which then arrives with the grants",
			length:  1,
			clients: 1,
			plays:   tokenArrivesWithGrants,
		},
		{
			Name:   "move",
			Shows:  "a waiter dies with a grant that the holder needs; the member moves that grant",
			length: 2,
			plays:  grantOfDeadWaiterMoves,
		},
	}
}

func pathGrantsFreeLock(s *script) {
	const client = 7
	s.explain(100, "The client sends a Request to three of the seven members: the root, one of its children "+
		"and a leaf below that child. Any two such paths share a member.")
	s.lock(100, client)
	s.explain(110, "Three grants are not a majority, so the lease also rests on the other members' votes for "+
		"the tree. A vote lasts for a third of the lease TTL. KeepAlives, which are not drawn, renew it.")
	s.holds(110, client)
	s.explain(200, "A Release is not acknowledged.")
	s.unlock(200, client)
}

func releaseGrantsWaiter(s *script) {
	s.lock(100, firstClient)
	s.explain(150, "A member grants a lock to one request at a time, so it queues the second one. "+
		"It also asks client0 whether it still needs its grant.")
	s.lock(150, secondClient)
	s.explain(200, "Each Release makes a member grant the first request in its queue.")
	s.unlock(200, firstClient)
	s.holds(210, secondClient)
	s.unlock(250, secondClient)
}

func earlierRequestArrivesLater(s *script) {
	const thirdClient = secondClient + 1
	s.lock(100, firstClient)
	s.explain(120, "The request of client1 gets its timestamp now, but the network delays it.")
	s.delay(120, 160, node.MsgRequest, secondClient, leafA, root)
	s.lock(120, secondClient)
	s.lock(140, thirdClient)
	s.explain(160, "The request of client1 arrives last. Its timestamp is earlier, so it goes ahead of client2.")
	s.unlock(200, firstClient)
	s.holds(210, secondClient)
	s.unlock(220, secondClient)
	s.holds(230, thirdClient)
	s.unlock(240, thirdClient)
}

func laterRequestYields(s *script) {
	s.explain(100, "Both clients need m00 and m01. The request of client0 is earlier, but it reaches m01 late.")
	s.delay(100, 130, node.MsgRequest, firstClient, root)
	s.lock(100, firstClient)
	s.lock(110, secondClient)
	s.explain(130, "Each client has one grant, and waits for the other one. m01 now sees a request that is "+
		"earlier than the one it has granted, so it sends Inquire. client1 does not hold the lock, so it yields.")
	s.holds(140, firstClient)
	s.explain(200, "A yielded request stays in the queue.")
	s.unlock(200, firstClient)
	s.holds(210, secondClient)
	s.unlock(250, secondClient)
}

func releaseIsLost(s *script) {
	s.lock(100, firstClient)
	s.drop(120, 125, node.MsgRelease, firstClient, root)
	s.unlock(120, firstClient)
	s.explain(130, "m01 still has a grant for client0. When another request has to wait, m01 asks client0 "+
		"about that grant. Only the reply \"ended\" frees it, and silence would not.")
	s.lock(130, secondClient)
	s.holds(140, secondClient)
	s.unlock(200, secondClient)
}

func rootIsSubstituted(s *script) {
	const client, top = 7, 3
	s.switchOffNode(100, top)
	s.lock(110, client)
	s.explain(112, "The root has refused the connection, so the client also asks a path in the root's other "+
		"subtree. Every other quorum has a member in one of the two paths.")
	s.holds(150, client)
	s.unlock(150, client)
}

func pathIsDown(s *script) {
	const client = firstClientOfFive
	s.switchOffNode(100, rootOfFive)
	s.switchOffNode(100, lastOfFive)
	s.explain(300, "The client does not know of the failures yet. It asks the path m03, m04. It has been idle "+
		"and has no recent votes, so it adds m00 to reach a majority. It then tries the other members.")
	s.lock(300, client)
	s.explain(340, "Every tree quorum needs one of those two. The client asks the members to vote for majorities.")
	s.showKeepAlives(340, 350, client)
	s.explain(350, "A majority has granted the lock, but that is not enough. m03 and m04 are a tree quorum, and "+
		"could be running behind a partition. Another client could hold the lock with their grants, and with "+
		"an earlier vote for the tree from m00, m01 or m02. Each member therefore casts no vote until its last "+
		"vote for the tree has expired, which takes a third of the lease TTL.")
	s.showKeepAlives(700, 730, client)
	s.explain(730, "A majority now grants the lock and votes for majorities. A client with the grants of m03 and "+
		"m04 would also need a grant or a vote for the tree from a third member, and can get neither. A waiter "+
		"examines its votes every quarter of a lease TTL, so the lease begins at the next such check.")
	s.holds(950, client)
	s.unlock(950, client)
}

func leaseExpires(s *script) {
	s.lock(100, firstClient)
	s.explain(400, "After holding for a moment, a holder asks the remaining members too, so that its lease "+
		"survives the failure of any one of them.")
	s.explain(450, "KeepAlives renew the grants. The holder counts the lease TTL from the time at which it sent "+
		"the latest one that was acknowledged.")
	s.showKeepAlives(450, 500, firstClient)
	s.split(500, 2000, firstClient)
	s.explain(1400, "client1 has been idle, so its sessions have timed out. It repeats its Requests when it sees "+
		"the new sessions.")
	s.lock(1400, secondClient)
	s.hasLost(1476, firstClient)
	s.explain(1450, "A member counts from the arrival of the same KeepAlive, which is later. The holder "+
		"therefore loses its lease before any member grants the lock again. Real nodes add a margin for "+
		"the drift of their clocks. At its deadline, the holder also tries to release its grants.")
	s.holds(1600, secondClient)
	s.unlock(1600, secondClient)
}

func tokensRise(s *script) {
	s.lock(100, firstClient)
	s.explain(120, "Each Grant has reported the highest token that its member knows, and the holder proposes the "+
		"next number. The token is committed when a majority has accepted it. The tokens of a new cluster begin "+
		"at its wall clock in microseconds.")
	s.token(120, firstClient)
	s.unlock(140, firstClient)
	s.lock(160, secondClient)
	s.explain(180, "Any two majorities share a member, which accepts only a higher token.")
	s.token(180, secondClient)
	s.unlock(200, secondClient)
}

func tokenArrivesWithGrants(s *script) {
	s.explain(100, "Each Request proposes a token, and each member accepts that token with its grant.")
	s.lockWith(100, firstClient, node.CallOptions{Token: true})
	s.explain(120, "The members that have accepted are a tree quorum and a majority, so no Commit is needed.")
	s.token(120, firstClient)
	s.unlock(140, firstClient)
}

func grantOfDeadWaiterMoves(s *script) {
	s.explain(100, "client0 acquires the lock with the grants of m00 and m01. Its Request reaches m02 late, "+
		"so m02 grants the lock to client1.")
	s.delay(100, 130, node.MsgRequest, firstClient, leafC)
	s.lockWith(100, firstClient, node.CallOptions{LongHold: true})
	s.lockWith(110, secondClient, node.CallOptions{LongHold: true})
	s.explain(120, "client1 and m00 lose power. client1 cannot yield, and the grant of m00 will expire "+
		"before the session of client1 does.")
	s.switchOffNode(120, secondClient)
	s.switchOffNode(120, leafA)
	s.at(120, func() { s.made[secondClient] = nil }) // This call never gets the lock.
	s.explain(480, "A third of the lease TTL has passed, so client1 can no longer begin a lease with its grant. "+
		"The next Requests of client0 prove that it has held the lock since then, so client1 has not begun one "+
		"either. m02 moves the grant, and keeps a reservation for client1.")
	s.holds(1100, firstClient)
	s.unlock(1100, firstClient)
}
