//go:build linux

package stack

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// ownTTLs is the variant in which leases have their own TTLs.
const ownTTLs = "own TTLs"

// These are exit statuses of "dmutex lock".
const (
	exitUsage = 64
	exitLost  = 70
)

// ownTTL returns zero, or a TTL that suffices for calls that take the given number of round trips.
func (sim *simulation) ownTTL(d random, trips time.Duration) time.Duration {
	shortest := max(proxy.MinLeaseTTL, 10*trips*sim.roundTrip)
	longest := ttl - time.Millisecond
	if sim.enables("change the ttl") {
		longest = shortTTL
	}
	if !sim.enables(ownTTLs) || shortest >= longest || d.oneIn(3) {
		return 0
	}
	return pick(d, shortest, d.between(shortest, longest)).Round(time.Millisecond)
}

// anyTTL returns the TTL for a lease of the caller, or zero.
func (c *caller) anyTTL() time.Duration {
	if c.proxied { // The proxy connects for each request, and sends some of them twice.
		return c.ownTTL(c.random, 5)
	}
	return c.ownTTL(c.random, 1)
}

// holder is a way to wait for a lock at an agent, and to hold it until ctx is done. It follows the
// label, the TTL and the kind in the options.
type holder func(ctx context.Context, c *caller, a *agent, name string, opts client.Options)

// holdHotWith returns a workload that competes for a hot lock.
func holdHotWith(hold holder) func(*caller) {
	return func(c *caller) {
		a := pick(c.random, c.agents...)
		name := c.hotName()
		opts := client.Options{Label: "unnamed", Shared: c.oneIn(4), TTL: c.ownTTL(c.random, 1)}
		lasts := c.between(ttl/10, 2*ttl)
		go func() { // A paused node does not return.
			ctx, cancel := context.WithTimeout(c.ctx, lasts)
			defer cancel()
			hold(ctx, c, a, name, opts)
		}()
		time.Sleep(lasts)
	}
}

func holdWithClient(ctx context.Context, _ *caller, a *agent, name string, opts client.Options) {
	c := a.newLocalCaller("at-" + a.name)
	defer c.client.Close()
	if lease, err := c.client.Lock(ctx, name, opts); err == nil {
		h := c.adopt(lease, opts)
		<-ctx.Done()
		c.unlock(h, lease)
	}
}

func holdWithHTTP(ctx context.Context, c *caller, a *agent, name string, opts client.Options) {
	l := &plainLease{process: a.machine.Start(), addr: a.addr()}
	defer l.process.Kill()
	request := wire.AcquireRequest{WaitMS: ttl.Milliseconds(), TTLMS: opts.TTL.Milliseconds(), Label: opts.Label, Shared: opts.Shared, Limit: opts.Limit}
	var lease wire.LeaseResponse
	err := l.doLockRequest(ctx, http.MethodPost, name, "acquire", nil, request, &lease)
	for err == nil {
		time.Sleep(time.Duration(lease.ValidMS) * time.Millisecond / 3)
		err = l.doLockRequest(ctx, http.MethodPost, name, "renew", nil, wire.RenewRequest{Secret: lease.Secret}, &lease)
	}
	c.notef("a caller at %s stops renewing %s: %v", a.name, name, err)
}

// holdInLibrary uses the node of an agent as a program uses an embedded node.
func holdInLibrary(ctx context.Context, c *caller, a *agent, name string, opts client.Options) {
	process := a.current.Load()
	node := process.Node()
	if node == nil {
		return
	}
	lease, err := mutexOf(node.Locker, name, opts, dmutex.WithLongHold()).Lock(ctx)
	c.notef("a program in %s locks %s (shared %v, TTL %v): %v", a.name, name, opts.Shared, opts.TTL, err)
	if err != nil {
		return
	}
	var deadline atomic.Int64 // The checkers must not call a node, which may be paused.
	deadline.Store(int64(process.Now() + lease.Remaining()))
	held := lease.Context()
	h := c.leases.begin(&holding{
		caller: c, agent: a, name: name, id: lease.ID(), slot: lease.Slot(), limit: opts.Limit, shared: opts.Shared, ttl: opts.TTL,
		remaining: func() time.Duration {
			if held.Err() != nil {
				return 0
			}
			return time.Duration(deadline.Load()) - a.machine.Now()
		},
	})
	ctx, finish := context.WithCancel(ctx)
	defer finish()
	go finishAfterStepDown(ctx, lease, finish)
	for ctx.Err() == nil && held.Err() == nil {
		// A pause freezes the clock of the process, and with it the remaining time.
		deadline.Store(int64(process.Now() + lease.Remaining()))
		time.Sleep(proxy.MinLeaseTTL / 4)
	}
	if held.Err() != nil && h.danger() == 0 && !strings.Contains(context.Cause(held).Error(), string(status.ReasonForced)) {
		c.foundf("liveness: a lease of the library is lost without a hazard", "%s: %v", h.id, context.Cause(held))
	}
	h.releasing.Store(true)
	_ = lease.Unlock() // A loss was checked above.
}

// finishAfterStepDown calls finish soon after the holder has been asked to step down. A real agent
// has no holders in its own process, so its limit for closing the node allows no time for them.
func finishAfterStepDown(ctx context.Context, lease *dmutex.Lease, finish func()) {
	select {
	case <-lease.StepDownRequested():
		time.AfterFunc(ttl/6, finish)
	case <-ctx.Done():
	}
}

// startSignalHandling starts the goroutines of package signal outside any bubble, because "dmutex
// lock" would start them inside.
func startSignalHandling() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	signal.Stop(signals)
}

// holdWithCommand runs "dmutex lock" without a command, and with the longest grace. It runs on a
// remote machine, because a local agent would watch the real process.
func holdWithCommand(ctx context.Context, c *caller, a *agent, name string, opts client.Options) {
	host, _, _ := strings.Cut(c.name, ".")
	args := []string{"lock", name, "--label", opts.Label, "--api", "http://" + a.addr(), "--api-token-file", c.Path(simhost.TokenFile), fmt.Sprint("--shared=", opts.Shared)}
	if opts.Limit > 0 {
		args = append(args, fmt.Sprint("--limit=", opts.Limit))
	}
	if opts.TTL != 0 {
		args = append(args, fmt.Sprint("--ttl=", opts.TTL), fmt.Sprint("--grace=", time.Duration(c.graceShare*float64(opts.TTL))))
	}
	exit, output := c.runLock(ctx, host, args...)
	c.notef("%s runs %v: exit status %d: %s", host, args, exit, output)
	unexplained := !strings.Contains(output, string(status.ReasonForced)) && c.nemesis.danger(host, a.name) == 0
	if exit == exitUsage || exit == exitLost && unexplained {
		c.foundf("calls: dmutex lock fails without a hazard", "%v exits with %d: %s", args, exit, output)
	}
}

// runLock runs the dmutex command on a machine, with the files that "dmutex lock" needs. Its
// standard input is unreadable, which does not count as closed.
func (sim *simulation) runLock(ctx context.Context, machine string, args ...string) (exit int, output string) {
	in, _ := os.OpenFile(os.DevNull, os.O_WRONLY, 0) // The command reports a missing file.
	defer in.Close()
	time.AfterFunc(time.Microsecond, runtime.SetDefaultGOMAXPROCS) // The command limits its processors.
	return sim.RunCommand(ctx, sim.NewProcess(machine), in, args...)
}

// askForGraceShare returns the longest --grace that "dmutex lock" permits, as a fraction of the
// TTL.
func (sim *simulation) askForGraceShare() float64 {
	_, output := sim.agents[0].command("lock", "x", "--ttl", "1m", "--grace", "1m")
	_, text, _ := strings.Cut(output, "choose at most ")
	longest, err := time.ParseDuration(strings.TrimSpace(text))
	if err != nil {
		sim.t.Errorf("dmutex lock does not name its longest grace: %s", output)
	}
	return longest.Minutes()
}

// supervise follows a lease as "dmutex lock" does, and checks that no command would be stopped
// while mustSurvive is true. The grace is the given fraction of the TTL. It reports whether the
// command would have started.
func (c *caller) supervise(h *holding, lease *client.Lease, share float64, mustSurvive func() bool) (started bool) {
	grace := time.Duration(share * float64(lease.TTL()))
	spare := func() time.Duration { return lease.Remaining() - 2*grace }
	pause := func(d time.Duration) bool {
		select {
		case <-time.After(d):
		case <-lease.Context().Done():
		}
		return !h.releasing.Load() && lease.Context().Err() == nil
	}
	// The command is registered when the lease is usable, and starts with the next response.
	for registered := time.Duration(0); !started; {
		if registered == 0 && spare() > lease.TTL()/12 {
			registered = lease.Deadline()
		}
		if !pause(lease.TTL() / 64) {
			return false
		}
		started = registered != 0 && lease.Deadline() > registered && spare() > 0
	}
	for spare() > 0 {
		if !pause(max(spare()*9/10, time.Millisecond)) { // The caller's clock may be fast.
			return true
		}
	}
	if mustSurvive() {
		c.foundf("grace: it stops a command too early", "%s of %s, with a TTL of %v and a grace of %v", h.id, c.name, lease.TTL(), grace)
	}
	return true
}

// expireWithoutFaults cuts the power of an agent's machine in the healed cluster. Each lock that
// the agent holds must be free by the TTL of its own lease.
func (sim *simulation) expireWithoutFaults() {
	if !sim.enables(ownTTLs) {
		return
	}
	sim.notef("PHASE leases expire by their own TTLs")
	d := sim.random("expiry")
	order := d.Perm(len(sim.agents))
	victim, other := sim.agents[order[0]], sim.agents[order[1]]
	ctx, stop := context.WithCancel(sim.ctx)
	var holders, rivals sync.WaitGroup
	var cutAt atomic.Pointer[time.Time]
	for i, hold := range []holder{holdWithClient, holdWithHTTP, holdInLibrary, holdWithCommand} {
		name := fmt.Sprint("expiring", i)
		opts := pick(d, client.Options{}, client.Options{Shared: true}, client.Options{Limit: 2})
		opts.Label = name
		opts.TTL = sim.ownTTL(d, 1)
		holders.Go(func() { hold(ctx, sim.callers[0], victim, name, opts) })
		rivalTTL := sim.ownTTL(d, 1)
		rivals.Go(func() {
			time.Sleep(ttl / 2)
			other.succeed(name, cmp.Or(opts.TTL, ttl), rivalTTL, &cutAt)
		})
	}
	time.Sleep(ttl + d.between(ttl/100, ttl))
	cutAt.Store(new(time.Now()))
	restart := powerOff(&incident{simulation: sim, random: d, kind: "power failure", agent: victim})
	rivals.Wait()
	stop()
	holders.Wait()
	restart()
	time.Sleep(aftermath)
}

// succeed acquires a lock whose holder has the TTL in the argument held, and whose agent will lose
// power. The members must wait for that TTL on the slowest clock. Meanwhile, the successor's next
// KeepAlive and its reply timeout show which member is down.
func (a *agent) succeed(name string, held, own time.Duration, cutAt *atomic.Pointer[time.Time]) {
	c := a.newLocalCaller("successor")
	defer c.client.Close()
	opts := client.Options{TTL: own, MaxWait: 5 * ttl}
	lease, err := c.client.Lock(c.ctx, name, opts)
	if err != nil {
		c.foundf("expiry: a lock stays busy", "%s: %v", name, err)
		return
	}
	defer c.unlock(c.adopt(lease, opts), lease)
	if cutAt.Load() == nil {
		c.foundf("expiry: a lease does not last until the power fails", "%s, with a TTL of %v", name, held)
		return
	}
	bound := max(held*11/10, cmp.Or(own, ttl)/8+ttl/24)*10/9 + 5*c.roundTrip
	if took := time.Since(*cutAt.Load()); took > bound {
		c.foundf("expiry: a lease outlasts its own TTL", "%s, with a TTL of %v: %v instead of %v", name, held, took, bound)
	}
}
