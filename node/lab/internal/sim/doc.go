// Package sim is a deterministic simulator. It runs whole clusters of real protocol cores in one
// goroutine, injects faults, and checks the protocol's guarantees.
//
// One seed determines everything: the cluster, its clocks, the network, the workload and the
// faults. A failing seed therefore fails again in exactly the same way:
//
//	go run ./cmd/dmutexlab sim replay --seed N --trace
//
// # Time
//
// Events happen in the order of a true time, which no node can read. Each machine has a monotonic
// clock with an arbitrary offset and a rate within the drift bound, and a wall clock that may be
// wrong by decades. Mutual exclusion is checked at each true instant, and each holder's lease is
// evaluated on that holder's own clock.
//
// # Phases
//
// During the fault phase only safety is checked. If the members may have changed, a repair follows,
// in which every node gets one list and the cluster must reach that list. Some seeds continue with
// a quiet period, in which the workload goes on without faults and no waiter may starve. The final
// phase checks liveness: every waiter must get the lock or an error within a bound, and no grant
// may be left over.
//
// # Files
//
//	options.go, profiles*.go what a seed decides
//	sim.go, events.go        the event loop and the phases
//	clock.go, network.go     clocks and message delivery
//	geography.go             sites with unequal delays
//	process.go, disk.go      a core, its driver and its state directory
//	valuelog.go              the log of values in a state directory
//	callers.go, force.go     the workload
//	handoff.go               planned handoffs, and their checker
//	kinds.go, watchers.go    readers, semaphores, callers of several locks, and watchers
//	values.go                the workload that uses values, and power failures
//	faults.go, targets.go    fault injection
//	heal.go                  faults that persist into the final phase
//	slowlinks.go             links that become slow
//	restarts.go              clean restarts
//	operators*.go            edits of the list, wipes and retired hosts
//	repair.go                the phase in which the cluster must reach the final list
//	duplicates.go            two processes under one name
//	scenario*.go             scripted runs
//	script*.go               the actions and assertions of their scripts
//	insertion.go             restarts at every step of a scenario
//	check_spec*.go           the check of each step against package spec
//	check_*.go               the other checkers, one in each file
//	excuses.go               what the checkers tolerate, and the faults that are avoided
//	trace.go, watch.go       traces
//	result.go                results and statistics
package sim
