// Package chaos injects faults into a cluster while workers compete for its locks, and checks the
// cluster's guarantees from the outside. It is the engine of "dmutexlab chaos" and
// "dmutexlab demo".
//
// A [Target] is the cluster under test. [Run] injects the random faults of a [Plan] and checks
// mutual exclusion, the order of fencing tokens, the linearizability of values, availability,
// recovery and resource leaks:
//
//	report, err := chaos.Run(ctx, target, chaos.Options{For: time.Minute, Seed: 1, TTL: time.Second})
//	if err == nil {
//		err = report.Err() // The error is nil if all checks passed.
//	}
//
// [Demo] is a preset of the same engine. It injects two fixed faults at a pace that a person can
// follow, and reports each step as an [Event].
package chaos
