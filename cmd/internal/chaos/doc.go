// Package chaos hurts a cluster by a seeded schedule, has workers fight for its
// locks meanwhile, and passes a verdict: was there ever more than one holder, did
// fencing tokens rise, could a lock be acquired whenever a connected majority was there,
// was everybody served once all was healed, and does anything leak.
//
// A [Target] is the cluster: real processes, as "dmutex chaos" runs them, or
// whatever a test can start, kill and cut off. [Run] does the rest:
//
//	report, err := chaos.Run(ctx, target, chaos.Options{For: 2 * time.Minute, Seed: 1, TTL: time.Second})
//	if err == nil {
//		err = report.Err() // nil: PASS
//	}
//
// [NewPlan] makes the schedule, which depends on its options alone, and [Judge]
// decides about overlaps; both can be used without the rest.
package chaos
