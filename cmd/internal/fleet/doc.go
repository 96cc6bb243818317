// Package fleet runs clusters of agents on this machine, for whoever wants to see what
// becomes of their locks: a demo, chaos, tests.
//
//	f, err := fleet.New(fleet.Config{Members: fleet.Names(3), Program: []string{path}})
//	defer f.Close()
//	err = f.StartAll(ctx)        // each agent answers
//	err = f.AwaitReady(ctx)      // and can get locks
//	err = f.Kill("n2")           // or Stop, Continue, Shutdown; Start has it back
//	p, err := f.Run(f.Command("lock", "--api", f.API("n1"), "nightly", "--", "true"))
//	status := p.Status()
//
// [Relays] and [Hosts] are networks that can be cut. On Linux a Fleet is a target of
// package cmd/internal/chaos, and its processes do not outlive this one, however it ends.
package fleet
