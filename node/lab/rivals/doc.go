// Package rivals contains only tests. They show that a holder outlives its rivals (R73).
//
// Real cores with the default TTL compete for one lock in virtual time. Before every step of a
// standby, a test forks the cluster, cuts that standby's power, and checks whether the holder's work
// is stopped. A start is exposed if any moment of death stops the work.
//
//	go test -tags slow -v ./node/lab/rivals -trials 100
package rivals
