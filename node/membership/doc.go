// Package membership decides which nodes are the voters of a cluster.
//
// The voters change through numbered configurations. Each version differs from the previous one by
// one voter, and is chosen by single-decree Paxos (Lamport, "Paxos Made Simple", 2001). Paxos runs
// only while the members change. Locks need no leader and no log, and a cluster whose
// configuration is stable sends no message of this package.
//
// Like package node, this package is a deterministic state machine. Only package node runs it, and
// its API may change in any release. A [Machine] learns about locks only through its [Host]. The
// lock protocol depends on the result of [Machine.Configuration], and not on Paxos. Rules R37 to
// R42 of package node explain how leases and fencing tokens stay safe while the configuration
// changes.
//
// # Terms
//
//	configuration  A cluster ID, a version, the voters and a token high-water mark.
//	directory ID   A random number that identifies one state directory.
//	peers          The names that an operator wants as voters: the desired configuration.
//	voter          A node whose name and directory ID are in the configuration.
//	learner        A node with a state directory that is among its own peers, but is not a voter.
//	client         Any other node.
//	written        Stored durably. No message depends on a state before that state is written.
//	settled        A voter is settled when none of its replies counts under an earlier version,
//	               and it has copied the values of the locks (V9 of package value).
//	ready          A node is ready when its startup wait is over and its latest write succeeded.
//	               A learner must also have no values (V12 of package value).
//	fixed list     The configuration of members that have no state directories. It never changes.
//
// T is the lease TTL.
//
// # Messages
//
//	Hello       Reports the sender's peers and written configuration, and asks for a HelloReply.
//	HelloReply  Reports the same in response to a Hello, or to a node with another version.
//	Prepare     Asks a voter to promise a ballot for the next version.
//	Promise     Gives the promise, with the value accepted so far and the highest token.
//	Accept      Asks a voter to accept a value as the next version.
//	Accepted    Reports that the voter has accepted the value.
//	Reject      Reports that the voter has promised a higher ballot.
//
// A node sends Hellos when its peers or its configuration change. It repeats them every T/4 while
// it hears no majority, and while its peers or its role differ from the configuration.
//
// # Rules
//
//	M1  Identity
//	    - A node with an empty or copied state directory draws a new directory ID, and writes it.
//	    - A wiped directory is therefore a dead voter plus a new learner.
//	    - A node without a directory can ask for a configuration, but it cannot announce one in a
//	      Hello.
//	M2  Founding
//	    - Founding is a switch that an operator turns on at one node or several. It is never stored.
//	    - An empty node proposes its peers as version 1 only while founding is on.
//	    - Each of these founders must report that it is empty, ready and has the same peers.
//	    - The cluster ID is a hash of the founders' names and directory IDs.
//	    - An empty node writes the first proposal that has its directory ID, even if founding is off.
//	    - Version 1 is committed when every founder has written the proposal.
//	    - The high-water mark of version 1 is the founders' highest wall clock, in microseconds.
//	    - A node withdraws from an uncommitted proposal only by drawing a new directory ID.
//	    - It withdraws only to join a committed cluster, or while founding is on.
//	    - After it has withdrawn from a hopeless proposal, it makes no proposal for T/4.
//	M3  Learning
//	    - A node adopts any higher version of its cluster, and uses that version once it is written.
//	    - A node takes its first configuration from one of its peers, or from a voter.
//	    - A node that has written a committed configuration never joins another cluster.
//	    - A client without a directory can follow a majority of its peers to another cluster.
//	    - The client does so if no voter has replied for 2T, or if none of its peers is a voter.
//	    - It never changes its cluster while it holds a lock.
//	M4  Committing
//	    - Version v+1 has one voter more than version v, or one voter less.
//	    - A majority of the voters of v chooses v+1 by Paxos.
//	    - Only a settled voter promises or accepts, and it replies once that is written.
//	    - The high-water mark of v+1 is the highest token known to the majority that promised.
//	    - A voter that has accepted a value proposes until v+1 is known. Otherwise a half-finished
//	      step could take effect months later.
//	M5  Reconciling
//	    - Each settled voter proposes the first of the following four steps that applies.
//	    - It removes a voter that has been silent for T/2 while another directory uses its name.
//	    - It removes a voter that has been silent for T and that a majority no longer lists.
//	    - It adds a ready learner that a majority lists and that has written the current version.
//	      The learner must have replied to the proposer, which shows that it can be dialed.
//	    - It removes a voter that a majority no longer lists, unless a listed name is still missing.
//	    - It skips a step if fewer than a majority of the resulting voters are up.
//	    - It chooses the step after the promises, and counts only the voters that have promised.
//	M6  Recovery
//	    - An operator can make one stopped node the only voter, under a much higher version.
//	    - Tokens continue far above that node's ceiling, and above its wall clock in microseconds.
//	    - Recovery is unsafe if a majority of the previous voters is still running.
//
// # Why it is safe
//
// Each version has one configuration, because Paxos has durable acceptors and a wiped acceptor is
// another node. Majorities of consecutive versions intersect, because the versions differ by one
// voter. A settled majority of v+1 chooses v+2, so no lock is ever held under v again, whichever
// hosts return. Two clusters never share a voter, because a directory has written its cluster ID
// before it becomes one. Nobody uses a configuration before it is committed.
//
// The directory node/lab/model contains Spin models of these rules.
package membership
