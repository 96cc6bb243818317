// Package node is the protocol of dmutex: who may hold a lock, and when. It is
// pure and deterministic. A [Node] is stepped by its driver with the time and a
// message, and leaves messages to send and events to tell; the same calls with
// the same arguments leave the same bytes. It does no I/O, reads no clock, starts
// no goroutine, and leaves nothing to chance.
//
// # Roles
//
// A member grants: each lock at each member has one grant and a queue. A requester
// asks: it holds a lock while the grants that count include a quorum of the tree
// ([quorum.Tree]), and a majority of members each grant or vote for the tree (rule T).
// When no quorum of the tree is left, members vote for the majority instead, and any
// majority of grants with such votes holds (rule M). A
// member is a requester too; a node that is not on its own list of members is a client,
// a requester only. T is the lease TTL, d the bound on the drift of clocks.
//
// # Messages
//
// Every message carries sender and incarnation, the receiver and its incarnation as
// far as known, the fingerprint of the settings, a hash of the lists of members that the
// sender names, and a timestamp. Messages to a
// member carry their send time. Answers carry the echo (the latest send time
// received), the session number and the member's vote.
//
//	Request        to member     asks for consent; Holding: by a holder that repairs its quorum
//	Grant          to requester  consent, with a number
//	Queued         to requester  wait; says whom the member has granted, and for which caller
//	Inquire        to requester  a request with a lower timestamp waits behind this grant; says whose
//	Yield          to member     take that grant back, keep the request in the queue
//	Release        to member     this id is over, for ever
//	Validate       to requester  is this request holding, waiting or over?
//	ValidateReply  to member     the answer; also sent when the lock passes to another caller of the holder
//	KeepAlive      to member     renews the session
//	KeepAliveAck   to requester  the answer; names a higher incarnation that runs beside the
//	                             requester, where the member asks it in vain, and its highest floor
//	Commit         to member     fixes a fencing token
//	Committed      to requester  taken, or the floor that forbids it
//	ReadHighWater  to member     of a restarted member: which tokens were taken?
//	HighWater      to requester  the answer
//	NotReady       to requester  refused, and why
//	Goodbye        to member     a clean shutdown
//
// These stand outside the protocol and change nothing in it (R36). Any node sends them.
//
//	Inspect        to member     what do you know of this lock, or of all?
//	Inspection     to requester  the answer, a page of it
//	Force          to member     end that hold, or pass this on to its node
//	Forced         to requester  the holder's answer
//	Relay          to requester  a Force of its hold, or an Inspect of a client's lock, passed on
//	Relayed        to member     the answer to that, to be passed back
//	Gossip         to member     a payload of memberlist; the driver handles it, and the core ignores it
//
// # Rules
//
// The number of each rule stands at the branches that implement it and in the name of
// a test that fails without it.
//
//	R1  A member has one grant for a lock at a time; each has a higher number.
//	R2  Queue order. Queues are ordered by (holding first, timestamp, hash of the id). A member
//	    suspects a node that has been silent for more than T/4. It also suspects a node whose
//	    connection has ended. It grants to the first request whose node is not suspected. If all
//	    are suspected, it grants nothing until it hears from one of them or a new request arrives.
//	R3  A Request whose id has ended is ignored. One lower than a known one is answered with
//	    the known one's state, and its node releases that if it is over.
//	R4  A repeated Request gets the same answer again.
//	R5  A later id of a requester ends its earlier one for that lock.
//	R6  A member Inquires while a request stands before the one it granted.
//	R7  A Yield counts only with the number of the current grant. It is answered by Queued.
//	R8  A Release ends its id, and no other, whatever the number of its grant.
//	R9  A member Validates while somebody waits; "over" ends the id, silence does not.
//	R10 A session ends after T(1+d) of silence: its grants and requests go, and the next
//	    one has a higher number.
//	R11 A message to or from a former incarnation, or of a former session, is dropped. The
//	    former one is the lower, unless the higher one has been silent for T/2.
//	R12 Each incarnation is a requester of its own. While a higher one of its name is known, its
//	    Requests are ignored until it shows that it has heard the member: it runs, and its
//	    clock was set back.
//	R13 A member that starts is quarantined for T(1+d): it grants, votes and takes nothing.
//	R14 A vote counts for T/3(1-d) from its echo; a member gives another one only
//	    T/3(1+d) after its last answer with the old one.
//	R15 Goodbye ends the session at once; what comes after it is ignored for T/2.
//	R16 A requester repeats its Request to all whose grants it lacks, at once when the
//	    session or the incarnation changed, a quarantine is over, or the member has resumed.
//	R17 A grant counts for T(1-d) from the latest echo of the incarnation and session that
//	    gave it.
//	R18 A requester that does not hold yields all grants up to the number inquired for,
//	    and never counts them again. One id yields to one incarnation of a member only.
//	R19 It holds when its grants contain a tree quorum, and a majority grants or votes tree.
//	    Its caller is told once that lasts for longer than an answer takes, or after T/8.
//	R20 A holder whose deadline has passed has lost the lock for good.
//	R21 A member that does not answer in time, refuses, is not ready, or has granted the lock to
//	    one that has lost its connection is substituted. A requester that was late itself gives
//	    it a moment more: it may not have read the answer yet.
//	R22 A requester that has not heard a member for T only releases what is over there, and
//	    probes it, which renews no session, until it answers.
//	R23 A requester that sees fewer than a majority up for T/2 withdraws, and asks again
//	    with its old timestamp and a new id.
//	R24 A holder replaces members of its quorum that are not up; after T/3 it asks all, and at
//	    once when the votes that it holds by end within T/6.
//	R25 Once others wait, at most 8 local hand-overs, or T/4, then Release.
//	R26 TryLock takes at most two round trips and T/24. It asks again, to know who has the lock by
//	    then: after pauses that double up to T/48. Once a member says that another holds, it waits
//	    only for a Release that is on its way: for 10 ms, or T/96 if that is less.
//	R27 A fencing token is fixed by a majority whose answers are all fresh.
//	R28 A restarted member takes tokens only once it has read the floors of the others.
//	R29 Nodes of different configurations refuse each other.
//	R30 A node stops when two members say that a higher incarnation runs beside it, or one where
//	    no other member could. A member says so of an incarnation that has heard it since the
//	    lower one's session began. Leases are lost, but not released: members keep them until
//	    the session ends (R10).
//	R31 Timestamps are not behind what the wall clocks of a majority of members show, and follow
//	    those seen, up to a year beyond that.
//	R32 Queues, locks, sessions, floors and callers have limits. A holder gets into any queue. Of
//	    too many processes of one node those without a grant make room.
//	R33 A requester asks for votes for the majority while it sees no tree quorum up; after
//	    that until it holds by the tree again, or for 2T when it does not hold.
//	R34 It also holds when a majority of members each grants and votes majority (rule M).
//	R35 A Force ends the hold that it names, at its holder, which releases it as lost; it
//	    frees nothing at a member, and no other hold.
//	R36 Inspect, Force and their answers open and renew no session, count as no sign of
//	    life, and are answered at most 32 times a second and node, a Force 16 times
//	    besides: inspections do not use up its share. A probe is an Inspect that asks for
//	    nothing: it is always answered, and the answer is a sign of life.
//	R37 Every message of a member names lists: its own, and those that it took up; and says
//	    whether it is young. It spells them out for a node that may not know their hash.
//	R38 A requester holds, and fixes a token, when there is a set of lists under each of which
//	    R19 or R34, or R27, is satisfied by answers that name no list outside the set. Answers in
//	    a quarantine, or with an unknown hash, renew nothing. It learns lists from answers, asks all
//	    members while it knows several, and forgets one that nobody has named for 2T.
//	R39 A member takes up the own list of another member with which it names no list in common,
//	    unless only that one is young. If it is not young, and a majority has its own list, it does
//	    so only when the other one answers what it names now. Without room it refuses everybody.
//	R40 A member that is not young, and knows its floors, drops a list that it took up once every
//	    majority of it has a member that has left: one that is not young, and has another own
//	    list, which this member names. Clients count only when all others have left. It must hear
//	    a majority of the list, each a client or with an own list that it names.
//	R41 It takes the floors of those that have left, and of its wall clock. R28 must hold under each
//	    list that it names, by a majority while it knows several. While it names several,
//	    those who could fix a token suffice, too; and 4T after its youth any majority of its own list.
//	R42 A member that starts names the lists of its record, too: the own lists of its former
//	    process, as far as that still named them; for one that it dropped, those that members left it for.
//	R43 A member that gets another own list while it runs takes up the former one, and is young
//	    again. It grants and votes as ever.
//	R44 A client that is asked as a member says so, and which lists members named in the last T.
//	R45 The quarantine lasts by the longest T(1+d) that the member hears of, also from nodes that
//	    it refuses, or finds in its record. So does its youth, and that of a client.
//	R46 A node that stops cleanly, and has a disk, says no Goodbye and leaves a Memory: its numbers, grants,
//	    vote, floor and lists, and the calls of those who live on. It does not release their leases.
//	R47 One process may go on from it, with the same settings and clock, within T(1-d): as the same
//	    incarnation after a pause. It Validates its grants, and takes another own list by R43.
//	R48 Before it stops, holders ask all members. It waits until the leases that live on are claimed, renewed and good
//	    for T(1-d) - T/16: for T/8 at most, or for T/3 while fewer than a majority are up.
//	R49 Until its caller claims it, such a lease lasts until the deadline that it had at the stop, not
//	    longer and not less. A Force gets no answer, and no stop releases it.
//	R50 A waiter keeps its place: among the callers of its node, and by the timestamp of its request.
//	R51 At an Unlock that leaves no caller, the eighth uncontested request in a row is kept for T/24, and so are
//	    later ones: 64 at most, no long hold, and none that told a member that it holds. The next caller has the
//	    lock at once if R19 or R34 is satisfied then; else, or for a long hold, it is asked for anew.
//	R52 Queued, Inquire and Validate contest a request: a kept one is released at once. The count of R51
//	    begins anew then, and when a request was kept and never used.
//	R53 A queued waiter repeats its Request after T/4, T/2, then each T; after T/4 again when a Grant may have
//	    been lost. Once at T, with more than 8 ahead, it is far back: it speaks at multiples of T/64, and its
//	    node sends KeepAlives as if idle while a tree quorum is up. A member tells it when only 8 are left.
//	R54 Deadlines never move back. The deadline of a lease is the highest one that R19 or R34 has
//	    given it so far, even if the requester has since discarded the answers that gave it.
//	    The only exception is proof that a clock has violated the drift bound: a member has ended a
//	    session whose grant still counts. The deadline then depends on the other grants alone,
//	    unless the lease is unclaimed (R49).
//	R55 Flow control. On behalf of held locks, a requester has 64 to 256 unanswered Requests at
//	    one member at most, depending on the round trip. Further Requests wait for an answer.
//	R56 Pacing. A timer or a change of a member's state makes a requester re-examine its held locks.
//	    The requester re-examines at most 256 of them in each T/512. Pacing never delays a loss (R20).
//
// # Words
//
//	session    of a member: what it knows of one requester while it hears of it
//	entry      of a member: one request, granted or queued; each session has one for a lock
//	lockState  of a member: the grant and the queue of one lock
//	caller     of a requester: one call of Lock, and the lease that comes of it
//	local      of a requester: its callers of one lock, of which at most one has the lease
//	request    of a requester: what it asks the members for, on behalf of one local
//	ask        of a requester: what it knows of one request at one member
//	peer       of the frame: what this node has heard of one member
//	own list   of a node: the members in its configuration
//	young      of a node: for T(1+d) after it starts, or its own list changes
//	kept       of a request: it has its grants, and no caller
//	pinned     of a lease: the driver holds it until a set time, see Keep
//	absent     of a caller: it called the former process, and has not claimed its call in this one
//
// # Invariants
//
//	I1 No two nodes hold one lock at one instant.
//	I2 A holder is told of its loss before another node is granted the lock.
//	I3 Tokens of one lock rise with each lease that has one.
//	I4 A member's grant belongs to a live session, and its request is not in the queue.
//	I5 A lease does not expire, and is not released, before the highest deadline reported for it.
//	   Only Unlock, a Force and the shutdown of its node release it earlier.
//
// # The driver's duties
//
// One goroutine at a time uses a Node. The driver passes the time of one clock that also runs while the
// machine sleeps, calls [Node.Tick] at [Node.Wake] and at least each T/16, sends the
// messages of [Node.Take] in order, and may lose any of them. It calls [Node.SetWall]
// now and then.
package node
