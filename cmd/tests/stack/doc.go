// Package stack has only tests. They simulate the whole stack in virtual time: callers, net/http,
// the dmutex command, its agents, the transport and the state directories, on the machines of a
// lab.TCPNetwork. Only the supervision of commands by "dmutex lock" is left out.
//
// In a run, callers first work while faults come and go. The remaining faults are then frozen, and
// every agent that "dmutex members --ok-to-stop" permits to stop is crashed. Finally all faults are
// healed, failing jobs are retried, operators move a leader, callers compete over slow links, a
// majority crashes, a host with leases of several TTLs loses power, and the wall clocks advance by
// several days. Each seed enables a random half of the faults and of the workloads, because a fault
// that is always present hides others.
//
// Half of the seeds have a second run, in which load is the only fault; see overload_test.go and
// lightload_test.go.
//
// To test a new feature, add an entry to one of these tables:
//
//   - workloads in workloads_test.go: what callers do
//   - callKinds in overload_test.go: what must not harm the cluster in a flood
//   - faults in faults_test.go: what happens to them meanwhile
//   - probes in status_test.go: what must work whenever the status is "passing"
//   - gauges in conservation_test.go: what must return to zero
//   - boundedTables in tables_test.go: what must stop no other work while it is full
//
// The larger workloads are in workloads_*_test.go, with the checks that only they need.
// stories_test.go has fixed stories in the same simulation, most of them at the default lease TTL.
//
// Each checker states a promise of the documentation, and tolerates no violation of it.
//
// To run many seeds, or to repeat one:
//
//	go test ./cmd/tests/stack -timeout 0 -seeds 1000
//	TEST_SEED=17 go test ./cmd/tests/stack -seeds 1 -count 20
//
// A seed fixes the choices of all actors, but not the order of goroutines. A repetition is
// therefore similar but not exact, and a failed run prints its trace.
package stack
