//go:build linux

package stack

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const (
	// restingClient is the variant that checks the rest of the client node. No caller uses that
	// node, unless the variant "client node" is enabled too.
	restingClient = "resting client"
	// restTime is how old /readyz and the metrics of a client may be: 16 lease TTLs on the slowest
	// clock, and the time for a reply.
	restTime = 16*ttl*10/9 + ttl/2
)

// clientAgent returns the agent that is not a member. The simulation must have one.
func (sim *simulation) clientAgent() *agent { return sim.agents[len(sim.members)] }

// monitor requests what Kubernetes and Prometheus request, for the given time. It reports whether
// the agent was always ready.
func (a *agent) monitor(d time.Duration) (ready bool) {
	ready = true
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(min(ttl, time.Until(end))) {
		a.get("/metrics")
		a.get("/healthz")
		code, _ := a.get("/readyz")
		ready = ready && code == http.StatusOK
	}
	return ready
}

// checkRestedReadiness checks that /readyz of a client is true once a state has lasted for a whole
// rest. It reads /readyz first, because the other requests wake the client.
func (a *agent) checkRestedReadiness() {
	time.Sleep(restTime - settleTime)
	code, _ := a.get("/readyz")
	if err := a.lockOnce((*client.Client).Lock); code == http.StatusOK && err != nil {
		a.foundf("status: a client is still ready after a whole rest, but a lock fails", "%v", err)
	}
}

// checkRest checks that a monitored client in a healthy cluster is ready and almost silent.
func (a *agent) checkRest() {
	time.Sleep(proxy.WatchLinger + 3*ttl) // The latest watch ends, and the client begins to rest.
	before := a.scrape()["dmutex_messages_total"]
	ready := a.monitor(20 * ttl)
	// Two rounds can fall into that time, and each KeepAlive has a reply.
	if got := a.scrape()["dmutex_messages_total"] - before; got > float64(2*2*len(a.members)) || !ready {
		a.foundf("rest: an idle client is not silent and ready", "%v messages in %v, ready %v", got, 20*ttl, ready)
	}
}

// checkPartitionDuringRest partitions a resting client from all members. Its status must show that
// at once, and its /readyz after a whole rest.
func (a *agent) checkPartitionDuringRest() {
	a.cutFrom(a.members...)
	defer a.cutFrom()
	if a.random("partition during a rest").oneIn(2) {
		time.Sleep(restTime)
		if code, _ := a.get("/readyz"); code == http.StatusOK {
			a.foundf("status: a partitioned client is still ready after a whole rest", "%s", a.name)
		}
	} else if r := a.report(); r.Health != status.HealthCritical || r.Available || r.Ready || r.ready {
		a.foundf("status: a resting client claims a quorum", "%s", r.text)
	}
}

// cutFrom drops the agent's packets to exactly the given members.
func (a *agent) cutFrom(members ...string) {
	for _, name := range a.members {
		a.changeLink(a.name, name, func(l *lab.Link) { l.Cut = slices.Contains(members, name) })
	}
}

// runWithRestingClient runs a story in a healthy cluster, whose client has begun to rest. All links
// have TLS and the given round trip.
func runWithRestingClient(t *testing.T, roundTrip time.Duration, story func(edge *agent)) {
	for seed := range uint64(3) {
		runTrace(t, &trace{seed: seed, features: []string{restingClient, "tls"}}, func(sim *simulation) {
			sim.Net.SetAll(func(string, string) lab.Link { return lab.Link{Delay: roundTrip / 2} })
			defer sim.stop()
			if sim.boot() {
				time.Sleep(settleTime)
				story(sim.clientAgent())
			}
		})
	}
}

func TestIdleClientAgentRests(t *testing.T) {
	testsize.SkipUnlessFull(t)
	runWithRestingClient(t, time.Millisecond, func(edge *agent) {
		_, before := edge.command("events")
		for range 3 {
			edge.checkRest()
		}
		if _, after := edge.command("events"); strings.Count(after, "\n") != strings.Count(before, "\n") {
			edge.foundf("rest: it causes events", "%s", after)
		}
		metrics := edge.scrape()
		if metrics["dmutex_warnings"] != 0 || metrics["dmutex_values_writable"] != 1 || int(metrics["dmutex_member_up"]) != len(edge.members) {
			edge.foundf("rest: the metrics show a problem", "%v", metrics)
		}
	})
}

func TestStatusOfARestingClientIsCurrent(t *testing.T) {
	testsize.SkipUnlessFull(t)
	runWithRestingClient(t, 40*time.Millisecond, func(edge *agent) {
		edge.cutFrom("n1")
		time.Sleep(restTime + settleTime)
		// The client rests, and remembers n1 as down and all others as up.
		edge.cutFrom()
		edge.agents[0].setDisk(lab.Disk{Full: true})
		time.Sleep(3 * ttl)
		if r := edge.report(); r.Members[0].State != status.StateUp || r.Members[0].DiskError == "" {
			edge.foundf("status: it is outdated", "%+v", r.Members[0])
		}
		edge.agents[0].setDisk(lab.Disk{})

		time.Sleep(settleTime)
		edge.checkPartitionDuringRest()
	})
}

func TestRestingClientTriesAfterARollingRestart(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for _, sig := range []os.Signal{syscall.SIGTERM, os.Kill} {
		for _, pause := range []time.Duration{0, 2 * ttl, restTime} {
			runWithRestingClient(t, 80*time.Millisecond, func(edge *agent) {
				for _, a := range edge.agents[:len(edge.members)] {
					a.control <- struct{}{}
					a.signal(sig)
					time.Sleep(ttl / 6)
					<-a.control
					for time.Sleep(ttl / 8); a.isStarting(); {
						time.Sleep(ttl / 8)
					}
					if code, text := edge.get("/readyz"); code != http.StatusOK {
						edge.foundf("rest: a rolling restart makes a client unready", "after %s: %s", a.name, text)
					}
				}
				time.Sleep(pause)
				if err := edge.lockOnce((*client.Client).TryLock); err != nil {
					edge.foundf("rest: the first try fails", "%v after %v: %v", pause, sig, err)
				}
			})
		}
	}
}

// lockOnce acquires a free lock with the given method, and releases it.
func (a *agent) lockOnce(lock func(*client.Client, context.Context, string, client.Options) (*client.Lease, error)) error {
	p := a.machine.Start()
	defer p.Kill()
	c := client.New(client.Config{Addr: "http://" + a.addr(), Token: apiToken, Dial: p.Dial, Clock: p.Now})
	ctx, cancel := context.WithTimeout(a.ctx, 2*ttl)
	defer cancel()
	lease, err := lock(c, ctx, "free", client.Options{})
	if err != nil {
		return err
	}
	_ = lease.Unlock(a.ctx) // Only the acquisition matters.
	return nil
}
