//go:build slow

package lab_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// rotation replaces the credentials of three members and two clients, and collects their problems.
type rotation struct {
	t       *testing.T
	random  *rand.Rand
	cluster *lab.Cluster

	mu       sync.Mutex
	problems []string
}

func rotationMembers() []string { return []string{"n01", "n02", "n03"} }
func rotationNodes() []string   { return append(rotationMembers(), "busy", "idle") }

func (r *rotation) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rotation) problemf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// listen makes a node report the events that must not happen.
func (r *rotation) listen(cfg *dmutex.Config) {
	name := cfg.Name
	cfg.OnEvent = func(e status.Event) {
		if slices.Contains([]status.EventKind{status.EventWarning, status.EventLosing, status.EventLost, status.EventMemberDown}, e.Kind) {
			r.problemf("%s: %v %s %s", name, e.Kind, e.Node, e.Message)
		}
	}
}

func (r *rotation) sockets() (open int) {
	for _, name := range rotationNodes() {
		open += r.cluster.Process(name).Sockets()
	}
	return open
}

// pass changes all nodes in a random order. It does so at once, or with pauses.
func (r *rotation) pass(roundTrip time.Duration, change func(name string)) {
	longest := []time.Duration{0, roundTrip, 10 * roundTrip}[r.random.IntN(3)]
	for _, i := range r.random.Perm(len(rotationNodes())) {
		change(rotationNodes()[i])
		time.Sleep(time.Duration(r.random.Int64N(int64(longest) + 1)))
	}
	time.Sleep(roundTrip) // A handshake that has begun still has the previous credentials.
}

// lockInTurn acquires free locks until ctx ends, and reports each call that takes longer than one
// round trip.
func (r *rotation) lockInTurn(ctx context.Context, name string, roundTrip time.Duration) {
	for i := 0; ctx.Err() == nil; i++ {
		began := time.Now()
		lease, err := r.cluster.Node(name).Mutex(fmt.Sprint(name, i)).Lock(context.WithoutCancel(ctx))
		if took := time.Since(began); err != nil || took > roundTrip*11/10 {
			r.problemf("%s: a free lock took %v: %v", name, took, err)
		}
		if err == nil {
			_ = lease.Unlock()
		}
		time.Sleep(roundTrip / 2)
	}
}

// rotator returns the function that sets the first credentials of a node, and the function that
// replaces the credentials of all nodes once.
type rotator func(r *rotation, roundTrip time.Duration) (secure func(*dmutex.Config), rotate func())

func replacingSecrets(r *rotation, roundTrip time.Duration) (func(*dmutex.Config), func()) {
	var round int
	text := func(name string, rounds ...int) (text string) {
		for _, round := range rounds {
			text += fmt.Sprintf("%032d\n", round)
		}
		if slices.Contains(rotationMembers(), name) {
			return text
		}
		secrets, err := mtls.ParseSecrets(text)
		r.must(err)
		return secrets.ClientText()
	}
	return func(cfg *dmutex.Config) { cfg.Credentials = dmutex.Secret(text(cfg.Name, 0)) }, func() {
		round++
		r.pass(roundTrip, func(name string) {
			r.must(r.cluster.Node(name).SetCredentials(dmutex.Secret(text(name, round-1, round))))
		})
		r.pass(roundTrip, func(name string) { r.must(r.cluster.Node(name).SetCredentials(dmutex.Secret(text(name, round)))) })
	}
}

// certificates gives each node a certificate from the current CA, and makes it trust given CAs.
type certificates struct {
	*rotation
	ca   *testca.CA
	life time.Duration
}

func (c *certificates) issue(name string) testca.Pair {
	if slices.Contains(rotationMembers(), name) {
		return c.ca.Member("dmutex", name, testca.ValidFor(c.life))
	}
	return c.ca.Client("dmutex", name, testca.ValidFor(c.life))
}

func (c *certificates) keyDir(name string, trusted ...[]byte) dmutex.Credentials {
	dir := c.ca.Write(c.t.TempDir(), c.issue(name))
	c.must(os.WriteFile(filepath.Join(dir, mtls.CAFile), slices.Concat(trusted...), 0o600))
	return dmutex.KeyDir(dir)
}

func (c *certificates) secure(cfg *dmutex.Config) { cfg.Credentials = c.keyDir(cfg.Name, c.ca.PEM) }

func (c *certificates) install(roundTrip time.Duration, trusted ...[]byte) {
	c.pass(roundTrip, func(name string) { c.must(c.cluster.Node(name).SetCredentials(c.keyDir(name, trusted...))) })
}

func replacingCAs(r *rotation, roundTrip time.Duration) (func(*dmutex.Config), func()) {
	c := &certificates{r, testca.New(r.t), time.Hour}
	return c.secure, func() {
		old, next := c.ca, testca.New(r.t)
		c.install(roundTrip, old.PEM, next.PEM)
		c.ca = next
		c.install(roundTrip, old.PEM, next.PEM)
		c.install(roundTrip, next.PEM)
	}
}

// renewingCertificates renews the certificates once, and then lets the previous ones expire while
// connections still use them.
func renewingCertificates(r *rotation, roundTrip time.Duration) (func(*dmutex.Config), func()) {
	c := &certificates{r, testca.New(r.t), 100 * time.Second}
	return c.secure, func() {
		if c.life < time.Hour {
			c.life = time.Hour
			c.install(roundTrip, c.ca.PEM)
		}
		time.Sleep(20 * time.Second)
	}
}

// While the credentials are replaced ten times, a leader keeps its lock, no call takes longer than
// usual, nothing is logged as a warning, and no connection is left over.
func TestReplacingCredentialsInterruptsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		rotator        rotator
		roundTrip, ttl time.Duration
	}{
		"secret between continents":  {replacingSecrets, 300 * time.Millisecond, proxy.DefaultLeaseTTL},
		"secret with a short TTL":    {replacingSecrets, 10 * time.Millisecond, 500 * time.Millisecond},
		"CA between continents":      {replacingCAs, 300 * time.Millisecond, proxy.DefaultLeaseTTL},
		"renewal between continents": {renewingCertificates, 300 * time.Millisecond, proxy.DefaultLeaseTTL},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { rotateTenTimes(t, c.rotator, c.roundTrip, c.ttl) })
		})
	}
}

func rotateTenTimes(t *testing.T, rotator rotator, roundTrip, ttl time.Duration) {
	machines := lab.NewTCPNetwork(1, rotationNodes()...)
	machines.SetAll(func(string, string) lab.Link { return lab.Link{Delay: roundTrip / 2} })
	cluster := lab.NewStopped(t, lab.Options{Machines: machines, NoStateDirs: true})
	r := &rotation{t: t, random: rand.New(rand.NewPCG(1, 2)), cluster: cluster}
	secure, rotate := rotator(r, roundTrip)
	for _, name := range rotationNodes() {
		n, err := cluster.StartNode(name, func(cfg *dmutex.Config) {
			cfg.LeaseTTL = ttl
			r.listen(cfg)
			secure(cfg)
		})
		r.must(err)
		defer n.Close(context.Background())
	}
	time.Sleep(2 * ttl)
	lease, err := cluster.Node("n01").Mutex("leader", dmutex.WithLongHold()).Lock(t.Context())
	r.must(err)
	r.mu.Lock()
	r.problems = nil
	r.mu.Unlock()
	sockets := r.sockets()

	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for _, name := range []string{"n02", "busy"} {
		callers.Go(func() { r.lockInTurn(ctx, name, roundTrip) })
	}
	for range 10 {
		rotate()
	}
	time.Sleep(2 * ttl)
	stop()
	callers.Wait()
	r.must(lease.Unlock())
	if open := r.sockets(); open != sockets {
		t.Errorf("%d sockets are open, and were %d", open, sockets)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.problems) > 0 {
		t.Errorf("%d problems, beginning with %q", len(r.problems), r.problems[:min(5, len(r.problems))])
	}
}
