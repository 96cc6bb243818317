// Package fleet runs a cluster of agent processes on this machine, for dmutexlab and for tests.
//
//	f, err := fleet.New(fleet.Config{Members: fleet.Names(3), Program: []string{path}})
//	defer f.Close()
//	err = f.StartAll(ctx)        // Every agent responds.
//	err = f.AwaitReady(ctx)      // Every agent can acquire locks.
//	err = f.Kill("n2")           // See also Stop, Continue, Shutdown and Start.
//	p, err := f.Run(f.Command("lock", "--api", f.API("n1"), "nightly", "--", "true"))
//	status := p.Status()
//
// A Fleet implements chaos.Target. The networks [Relays] and [Hosts] can inject faults. On Linux,
// the kernel kills the fleet's processes when this process exits.
package fleet
