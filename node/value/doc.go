// Package value keeps a small durable value for each lock, which only the lock's holder writes.
//
// Each value is a register that is replicated by CASPaxos (Rystsov, "CASPaxos: Replicated State
// Machines without logs", 2018). A ballot is a token from the same high-water marks as the lock's
// fencing tokens. A member's promise is therefore durable without a write of its own (R41 of
// package node). Acquiring a lock causes no round of this package.
//
// Like package node, this package is a deterministic state machine. Only package node runs it, and
// its API may change in any release. A [Machine] learns about locks, tokens and clocks only through
// its [Host].
//
// # Terms
//
//	record    A value with its key, its ballot and its sequence number. A higher ballot is newer.
//	          Within one ballot, a higher sequence number is newer.
//	writer    The state of one lease that reads or writes a value.
//	mark      The higher of a lock's token high-water mark and the ballot of its record.
//	round     One request to the voters, which is repeated until a majority has replied.
//	finished  A write is finished when its round is complete.
//	log       The file in which a member stores its records.
//	dead      A record is dead if it has no value, or if its value has been expired for 4G.
//	period    The longer of G/16 and T. A member sweeps its records once in each period.
//
// T is the lease TTL, and P is the pace of package node. G is the error that the wall clocks of a
// majority of the voters must not exceed. Only expiry depends on G.
//
// # Messages
//
//	Read        Asks a voter to promise a ballot, and to report its record.
//	ReadReply   Gives the promise and the record, or refuses.
//	Store       Asks a voter to store a record.
//	StoreReply  Reports that the record is in the log, or refuses.
//	Scan        Asks for one record or for a page of records, without a promise. It can also
//	            ask whether ranges of keys have certain hashes.
//	ScanReply   Carries those records, and the results of the comparisons.
//	Seal        Asks a voter to promise a ballot for a page of dead records, and to store them.
//	SealReply   Lists those that are promised and in the log.
//	Forget      Reports that all voters have sealed some records.
//
// # Rules
//
//	V1  Rounds
//	    - A round is complete when a majority of the voters of one configuration has replied.
//	    - All of these replies must name the version of that configuration.
//	    - The request is repeated to each voter whose reply has been missing for P/8, unless that voter
//	      is still answering earlier messages (R16).
//	V2  Promises
//	    - A writer begins with a Read under a new ballot.
//	    - A member promises a ballot only if it would accept that number as a fencing token.
//	    - The ballot must also be above that of the member's record.
//	    - A Read is complete only if its promises include granting members, as R27 defines them.
//	    - A holder requests grants from all members if a member refuses or postpones its ballot.
//	    - A Read that a majority has promised waits for those grants, and does not fail.
//	V3  Reading
//	    - The writer takes the newest record among the promises.
//	    - The value counts as read only after the writer has finished a write.
//	    - That write may repeat the value. It hides every older write that is unfinished.
//	    - Later reads of the same lease need no messages.
//	V4  Storing
//	    - A member refuses a record whose ballot is below its mark.
//	    - Otherwise the member keeps the newer of the two records.
//	    - The member replies once that record is in its log, and checks its mark again then.
//	V5  New ballots
//	    - A restart, an eviction or a new configuration can raise a mark above a writer's ballot.
//	    - After such a refusal, the writer reads under a new ballot, and repeats its write.
//	    - For P/8, it ignores such a refusal of a Store by a member that has not promised the ballot.
//	    - If that Read finds a record above the writer's previous ballot, the lease is lost.
//	    - A writer that replaces a live value by a live one needs a promise that has a record.
//	    - Without such a promise, its write fails after P, but its lease continues.
//	V6  Expiry
//	    - A node uses the wall clocks that the voters have reported within T.
//	    - A value has expired when the clocks of a majority have reached its expiry.
//	    - A value is live if the clocks of a majority are less than 2G beyond its expiry.
//	    - A read of a value that is neither expired nor live fails after P.
//	    - The clocks disagree if the time that a majority has reached is more than 2G before the time
//	      that a majority has not passed.
//	    - A write of a new expiry fails at once if the clocks are unknown or disagree, because its
//	      caller had no reliable time to count from.
//	    - A writer's first read therefore waits until the clocks of a majority are known.
//	V7  Early reads
//	    - A member that accepts an early proposal (R66) also promises that number as a ballot, unless
//	      it would refuse a Read of one of the lock's values.
//	    - Its Grant then carries the lock's records of the spaces SpaceUser and SpaceJob.
//	    - It gives no such promise to a node from which it has more than 256 requests.
//	    - A writer needs no Read if the members that have promised satisfy R67.
//	    - Only the first writer of a request may take that ballot.
//	    - This rule is an optimization. docs/internals/RULES.md shows what it buys.
//	V8  Scans
//	    - A scan takes the newest record of each key among the replies.
//	    - The result includes every write that was finished before the scan began.
//	    - The result can include a write that is never finished.
//	    - A scan fails unless it is complete within T. It fails after P if no majority is up.
//	V9  Transfer
//	    - A voter of a new version scans all records, and counts only replies that name that version.
//	    - The voter helps to choose the next version only after those records are in its log.
//	V10 Limits
//	    - A member without a state directory refuses every request.
//	    - A member refuses Reads and Stores while its log cannot be written.
//	    - A member whose table is full refuses Reads of new keys.
//	    - Jobs are exempt from that limit until they take a tenth of it, and so are their notes.
//	    - The limits for Stores, and for the Reads of V5, are a tenth higher.
//	    - Transfers, catch-ups and Seals have no limit, because they copy what a voter has admitted.
//	    - A member stores no ballot above its written token ceiling.
//	    - A node works on at most 256 reads and writes at the same time. Further ones wait.
//	V11 Purges
//	    - A voter forgets a record only in a purge.
//	    - A voter sends a Seal under a new ballot for the records that two sweeps have found dead.
//	    - It does so only while all voters are up, and none reports a failure of its disk.
//	    - A voter promises that ballot as for a Read.
//	    - It stores each record unless it has a newer one.
//	    - It replies once those records are in its log.
//	    - When all voters of one version have sealed a record, the sender sends them a Forget.
//	    - A member forgets exactly that record, at least 2T later.
//	    - A member that forgets a record notes that in its log.
//	    - It also discards the replies to the page that it is copying.
//	V12 Joining
//	    - A learner that has recent replies from a majority sets its log aside, and empties it.
//	    - A learner is not ready before its log is empty.
//	    - A new voter raises its marks to the highest token in the replies to its first Scan.
//	    - It ignores Stores until then.
//	V13 Catching up
//	    - A voter catches up when it starts, and again one period after each catch-up.
//	    - It first sends one hash of all its records, and the voters compare that with their own.
//	    - A range of keys is complete if a majority reports the same hash for it.
//	    - Before it gives up on that majority, the voter waits up to P for the voters that are up.
//	    - It splits any other range into 16 parts, and compares those in the same way.
//	    - For a range of at most 64 records, it lists their hashes instead.
//	    - The replies then carry the records of that range that are not listed.
//	    - A voter that has received such a list also treats a range as different in its next
//	      catch-up if the sender of the latest list reports another hash.
//	    - The hashes of ranges and the replies omit the records that are about to be forgotten.
//	    - The log records the members' time at which the latest complete catch-up or transfer began.
//
// # Why it is safe
//
// A member promises each number once, so a ballot has one writer. A finished write is in the logs
// of a majority, which intersects the majority that promises any later ballot. The common member
// stored the record first, or it would have refused the record (V4). Each writer therefore starts
// from the latest finished write or from a successor of it. None of this depends on mutual
// exclusion. With two holders, an update can fail, but no finished write is lost. Only a read that
// sends no message, and is followed by no write, relies on the lease.
//
// An early promise may be older than the lease, so an earlier holder could have written in between.
// Each ballot, however, is promised by granting members (V2), and those share a member with the
// promisers of an early ballot (R67). That member has promised the earlier holder's ballot first.
// Ballots therefore rise from lease to lease as tokens do, and an early read misses no finished
// write.
//
// The same argument holds for consecutive versions, whose majorities intersect. A write that is
// finished under version v is in the logs of a majority of v+1 before v+2 is chosen (V9). A promise
// under version v is covered by the high-water mark of v+2 (R42).
//
// A voter may hold an older record that it never learns to be outdated, so no voter forgets a
// record on its own (V11). A purge removes only a dead record, in which no reader finds a live
// value. A value therefore never disappears early. A holder that finds a value expired writes that
// there is none (V3), so the value does not return even if the clocks go back.
//
// After a purge, no voter has an older record of the key, and each voter's mark refuses the Store
// of one. An older record can still be on its way in the reply to a Scan, which is discarded (V8,
// V11). It can also be in the log of a former voter, or arrive at a new one. V12 covers both cases.
//
// A lease is lost only to a record above a ballot that a majority has promised to its writer (V5).
// Only a later holder can have written that record. A purge can remove the record of such a holder,
// but it removes all older ones too. A promise that has an older record thus rules out that purge.
//
// A voter that reports the same hash for a range has no record to add, so its reply counts like an
// empty page. A complete catch-up has thus read a majority for every key (V13).
//
// The directory node/lab/model contains Spin models of these rules.
package value
