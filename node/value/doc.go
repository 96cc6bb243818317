// Package value keeps a small durable value for each lock, which only the lock's holder writes.
//
// Each value is a register that is replicated by CASPaxos (Rystsov, "CASPaxos: Replicated State
// Machines without logs", 2018). A ballot is a token from the same high-water marks as the lock's
// fencing tokens. A member's promise is therefore durable without a write of its own (R41 of
// package node). A lock that uses no value causes no message of this package.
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
//	Keep      The time until which members must remember a record, even if its value has expired.
//	log       The file in which a member stores its records.
//
// T is the lease TTL. G is the error that the wall clocks of a majority of the voters must not
// exceed. Only expiry depends on G.
//
// # Messages
//
//	Read        Asks a voter to promise a ballot, and to report its record.
//	ReadReply   Gives the promise and the record, or refuses.
//	Store       Asks a voter to store a record.
//	StoreReply  Reports that the record is in the log, or refuses.
//	Scan        Asks for one record or for a page of records, without a promise.
//	ScanReply   Carries those records.
//
// # Rules
//
//	V1  Rounds
//	    - A round is complete when a majority of the voters of one configuration has replied.
//	    - All of these replies must name the version of that configuration.
//	V2  Promises
//	    - A writer begins with a Read under a new ballot.
//	    - A member promises a ballot only if it would accept that number as a fencing token.
//	    - The ballot must also be above that of the member's record.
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
//	    - If that Read finds a record above the writer's previous ballot, the lease is lost.
//	V6  Expiry
//	    - A node uses the wall clocks that the voters have reported within T.
//	    - A value has expired when the clocks of a majority have reached its expiry.
//	    - A value is live if the clocks of a majority are less than 2G beyond its expiry.
//	    - A read of a value that is neither expired nor live fails after T.
//	    - The clocks disagree if the time that a majority has reached is more than 2G before the time
//	      that a majority has not passed.
//	    - A write of a new expiry fails at once if the clocks are unknown or disagree, because its
//	      caller had no reliable time to count from.
//	    - A writer's first read therefore waits until the clocks of a majority are known.
//	V7  Forgetting
//	    - A record's Keep is at least the Keep that its writer has read, and at least 2G from now.
//	    - A write may expire up to 2G from now, or up to the Keep of a finished write.
//	    - For a later expiry, the writer first finishes a write of the old value with a longer Keep.
//	    - A member forgets a record 6G after its Keep.
//	V8  Scans
//	    - A scan takes the newest record of each key among the replies.
//	    - The result includes every write that was finished before the scan began.
//	    - The result can include a write that is never finished.
//	V9  Transfer
//	    - A voter of a new version scans all records, and counts only replies that name that version.
//	    - The voter helps to choose the next version only after those records are in its log.
//	V10 Limits
//	    - A member without a state directory refuses every request.
//	    - A member refuses Reads and Stores while its log cannot be written.
//	    - A member whose table is full refuses Reads of new keys.
//	    - The limit for Stores is a tenth higher, and a transfer has no limit.
//	    - A member stores no ballot above its written token ceiling.
//	    - A node works on at most 256 reads and writes at the same time. Further ones wait.
//
// # Why it is safe
//
// A member promises each number once, so a ballot has one writer. A finished write is in the logs
// of a majority, which intersects the majority that promises any later ballot. The common member
// stored the record first, or it would have refused the record (V4). Each writer therefore starts
// from the latest finished write or from a successor of it. None of this depends on mutual
// exclusion. With two holders, an update can fail, but no finished write is lost. Only a repeated
// read within one lease relies on the lease.
//
// The same argument holds for consecutive versions, whose majorities intersect. A write that is
// finished under version v is in the logs of a majority of v+1 before v+2 is chosen (V9). A promise
// under version v is covered by the high-water mark of v+2 (R42).
//
// A member may hold an older record that it never learns to be outdated. By V7, that record expires
// at most 2G after the Keep of any later finished write. It has therefore expired for every reader
// by the time that any member forgets the later write. A value without an expiry has an endless
// Keep, so the record of its deletion is never forgotten.
//
// The directory node/model contains Spin models of these rules.
package value
