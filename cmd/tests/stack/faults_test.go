//go:build linux

package stack

import (
	"context"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// faults returns all kinds of faults. Each one declares how it endangers leases.
func faults() []fault {
	const outage, repair = 2 * ttl, 20 * ttl
	return []fault{
		{name: "stall a caller", inject: stallCaller, longest: outage},
		{name: "stall an agent", inject: stallAgent, longest: outage},
		{name: "slow caller", inject: slowCaller, longest: 2 * outage, flaky: true},
		{name: "slow agent", inject: slowAgent, longest: 2 * outage, flaky: true},
		{name: "packet loss", inject: losePackets, longest: 2 * outage, flaky: true},
		{name: "reset", inject: resetConnections, longest: ttl, flaky: true},
		{name: "firewall", inject: forgetConnections, longest: ttl / 2, flaky: true},
		{name: "partition", inject: partition, longest: outage},
		{name: "isolate", inject: isolate, longest: outage},
		{name: "full disk", inject: diskFault(lab.Disk{Full: true}), longest: repair},
		{name: "hanging disk", inject: diskFault(lab.Disk{Hangs: true}), longest: repair},
		{name: "slow disk", inject: diskFault(lab.Disk{Latency: ttl / 6}), longest: outage, flaky: true},
		{name: "disk errors", inject: diskFault(lab.Disk{Errors: 0.2}), longest: outage, flaky: true},
		{name: "pause", inject: pause, longest: outage},
		{name: "crash", inject: crash, longest: outage},
		{name: "drain", inject: stopWith(os.Interrupt), longest: outage},
		{name: "restart", inject: stopWith(syscall.SIGTERM), longest: ttl / 6, flaky: true},
		{name: "restart without a disk", inject: restartWithoutDisk, longest: outage},
		{name: "restart on a slow disk", inject: restartOnSlowDisk, longest: ttl / 6, flaky: true},
		{name: "power failure", inject: powerOff, longest: outage},
		{name: "wipe", inject: wipe, longest: outage},
		{name: "remove a member", inject: removeMember, longest: 2 * outage},
		{name: wrongClock, inject: stepClock, longest: 2 * outage, single: true},
		{name: "change the ttl", inject: changeTTL, longest: 2 * outage, flaky: true, single: true},
		{name: "replace the secret", inject: replaceSecret, longest: outage, flaky: true, single: true},
		{name: "withdraw a token", inject: withdrawToken, longest: 4 * outage, flaky: true, single: true},

		{name: "stall all agents", inject: everywhere(stallAgent), longest: shortOutage, flaky: true},
		{name: "isolate all", inject: everywhere(isolate), longest: ttl, flaky: true},
		{name: "errors on all disks", inject: everywhere(diskFault(lab.Disk{Errors: 0.5})), longest: outage, flaky: true},
		{name: "crash a majority", inject: crashMajority, longest: ttl / 3, flaky: true},
		{name: "blackout", inject: everywhere(powerOff), longest: ttl / 3, flaky: true},
	}
}

// everywhere applies a fault to all agents at once.
func everywhere(inject func(*incident) func()) func(*incident) func() {
	return func(in *incident) func() {
		var injections []func() func()
		for _, a := range in.agents {
			one := &incident{simulation: in.simulation, random: in.fork(), kind: in.kind, agent: a, lasts: in.lasts}
			injections = append(injections, func() func() { return inject(one) })
		}
		return atOnce(injections)
	}
}

// atOnce injects several faults at the same time. The returned function ends them all.
func atOnce(injections []func() (undo func())) func() {
	undos := make([]func(), len(injections))
	var changes sync.WaitGroup
	for i, inject := range injections {
		changes.Go(func() { undos[i] = inject() })
	}
	changes.Wait()
	return func() {
		for _, undo := range undos {
			if undo != nil {
				changes.Go(undo)
			}
		}
		changes.Wait()
	}
}

// nodesBesides returns the names of the other agents.
func (sim *simulation) nodesBesides(a *agent) (names []string) {
	for _, other := range sim.agents {
		if other != a {
			names = append(names, other.name)
		}
	}
	return names
}

func remoteMachines() []string { return append(numbered("c", callerCount), "proxy") }

// stallCaller partitions a caller's machine from all agents. A caller on an agent's machine is not
// affected.
func stallCaller(in *incident) func() {
	return in.outage(in.caller.name, in.cut(in.caller.name, append(in.nodesBesides(nil), "proxy")))
}

// stallAgent partitions an agent from all callers on other machines.
func stallAgent(in *incident) func() {
	return in.outage(in.agent.name, in.cut(in.agent.name, remoteMachines()))
}

func partition(in *incident) func() {
	return in.endanger(hazard{mild: true}, in.cutAgentFrom(in.other.name))
}

func isolate(in *incident) func() {
	return in.memberOutage(in.cutAgentFrom(in.nodesBesides(in.agent)...))
}

// cutAgentFrom partitions the machine of an agent from those of other agents. That is an outage for
// a caller on one side whose lease is from an agent on the other side.
func (in *incident) cutAgentFrom(others ...string) func() {
	undo := in.cut(in.agent.name, others)
	for _, other := range others {
		undo = in.outage(linkName(in.agent.name, other), undo)
	}
	return undo
}

// linkName names the link between two machines in a hazard.
func linkName(a, b string) string { return min(a, b) + "-" + max(a, b) }

func losePackets(in *incident) func() {
	in.announce(in.agent.name)
	set := func(loss float64) {
		for _, other := range append(in.nodesBesides(in.agent), remoteMachines()...) {
			in.changeLink(in.agent.name, other, func(l *lab.Link) { l.Loss = loss })
			in.changeLink(other, in.agent.name, func(l *lab.Link) { l.Loss = loss })
		}
	}
	set(pick(in.random, 0.03, 0.2))
	return in.endanger(hazard{}, func() { set(0) })
}

// resetConnections resets all connections of an agent's machine twice.
func resetConnections(in *incident) func() {
	in.announce(in.agent.name)
	reset := func() {
		for _, other := range append(in.nodesBesides(in.agent), remoteMachines()...) {
			in.Net.Break(in.agent.name, other)
			in.Net.Break(other, in.agent.name)
		}
	}
	reset()
	return in.endanger(hazard{mild: true}, reset)
}

// forgetConnections drops an agent's packets to the other nodes, and then resets the connections.
// Whatever the agent has sent meanwhile is lost for good.
func forgetConnections(in *incident) func() {
	others := in.nodesBesides(in.agent)
	heal := in.cut(in.agent.name, others)
	return in.outage("", func() {
		for _, other := range others {
			in.Net.Break(in.agent.name, other)
			in.Net.Break(other, in.agent.name)
		}
		heal()
	})
}

func diskFault(d lab.Disk) func(*incident) func() {
	return func(in *incident) func() {
		if repair := in.breakDisk(d); repair != nil {
			return in.endanger(hazard{mild: true}, repair)
		}
		return nil
	}
}

func pause(in *incident) func() {
	release := in.takeControl()
	if release == nil {
		return nil
	}
	in.announce(in.agent.name)
	resume := in.agent.current.Load().Pause()
	return in.memberOutage(func() {
		resume()
		release()
	})
}

// stopAgent calls stop, which ends the agent's process. The next process starts after the incident.
func (in *incident) stopAgent(stop func()) func() { return in.stopAgentWith(hazard{mild: true}, stop) }

func (in *incident) stopAgentWith(h hazard, stop func()) func() {
	release := in.takeControl()
	if release == nil {
		return nil
	}
	in.announce(in.agent.name)
	undo := in.endanger(h, release)
	stop()
	return undo
}

// kill kills the agent, whose own leases are then lost.
func (in *incident) kill() {
	in.endanger(hazard{machine: in.agent.name}, func() { in.agent.signal(os.Kill) })()
}

func crash(in *incident) func() { return in.stopAgent(in.kill) }

// crashMajority kills a majority of the members. That is one mild hazard for the holders on other
// nodes, which reclaim their grants.
func crashMajority(in *incident) func() {
	undo := in.endanger(hazard{mild: true}, func() {})
	var crashes []func() func()
	for _, i := range in.Perm(len(in.members))[:len(in.members)/2+1] {
		one := &incident{simulation: in.simulation, kind: in.kind, agent: in.agents[i], lasts: in.lasts}
		crashes = append(crashes, func() func() { return one.stopAgentWith(hazard{machine: one.agent.name}, one.kill) })
	}
	restart := atOnce(crashes)
	return func() {
		restart()
		undo()
	}
}

// crashMajorityWithoutFaults crashes a majority of the healed cluster while each agent holds a
// lock. No other hazard then excuses a loss.
func (sim *simulation) crashMajorityWithoutFaults() {
	if !sim.enables("crash a majority") {
		return
	}
	sim.notef("PHASE a majority crashes without other faults")
	d := sim.random("crash a majority")
	ctx, stop := context.WithCancel(sim.ctx)
	var holders sync.WaitGroup
	for _, a := range sim.agents {
		holders.Go(func() { holdWithClient(ctx, nil, a, "held at "+a.name, client.Options{}) })
	}
	time.Sleep(d.between(ttl/3, ttl))
	in := &incident{simulation: sim, random: d, kind: "crash a majority", lasts: d.between(ttl/60, ttl/3)}
	in.run(fault{inject: crashMajority}, func() {})
	time.Sleep(aftermath)
	stop()
	holders.Wait()
}

// stopWith stops the agent cleanly. It must either drain or pass its leases to the next process.
func stopWith(sig os.Signal) func(*incident) func() {
	return func(in *incident) func() {
		return in.stopAgent(func() {
			if p := in.agent.signal(sig); p.Status() != 0 && in.nemesis.danger(in.agent.name) < 2 {
				in.foundf("agent: a clean stop fails", "%s exits with %d", in.agent.name, p.Status())
			}
		})
	}
}

// restartWithoutDisk restarts an agent that cannot write a checkpoint, and must therefore drain.
func restartWithoutDisk(in *incident) func() {
	return in.stopAgent(func() {
		if repair := in.breakDisk(pick(in.random, lab.Disk{Full: true}, lab.Disk{Hangs: true}, lab.Disk{Errors: 1})); repair != nil {
			defer repair()
		}
		in.agent.signal(syscall.SIGTERM)
	})
}

// restartOnSlowDisk costs no lease, because the agent drains if the disk is too slow.
func restartOnSlowDisk(in *incident) func() {
	repair := in.breakDisk(lab.Disk{Latency: in.between(ttl/60, ttl/3)})
	if repair == nil {
		return nil
	}
	signaled := time.Now()
	undo := stopWith(syscall.SIGTERM)(in)
	if undo == nil {
		repair()
		return nil
	}
	// The documentation promises the agent's leases only if it is back within 2 s.
	if time.Since(signaled)+in.lasts > 2*time.Second {
		undo = in.endanger(hazard{machine: in.agent.name}, undo)
	}
	return func() {
		undo()
		time.Sleep(ttl) // The next process starts on the slow disk too.
		repair()
	}
}

func powerOff(in *incident) func() {
	return in.stopAgent(func() {
		in.agent.current.Load().stopping.Store(true)
		in.agent.machine.PowerOff()
		in.kill()
	})
}

func wipe(in *incident) func() {
	if !in.mayLoseMember() {
		return nil
	}
	return in.stopAgentWith(hazard{mild: true, absent: in.agent}, func() {
		in.kill()
		in.agent.machine.Wipe()
	})
}

// removeMember takes a member out of the peers of all agents, one after the other.
func removeMember(in *incident) func() {
	if !in.mayLoseMember() {
		return nil
	}
	in.announce(in.agent.name)
	reloadAll := func(peers []string) {
		for _, i := range in.Perm(len(in.agents)) {
			in.agents[i].reload(peers)
			time.Sleep(in.between(time.Millisecond, ttl/4))
		}
	}
	undo := in.endanger(hazard{mild: true, absent: in.agent}, func() { reloadAll(in.members) })
	reloadAll(slices.DeleteFunc(slices.Clone(in.members), func(name string) bool { return name == in.agent.name }))
	return undo
}
