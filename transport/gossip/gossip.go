package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/hashicorp/memberlist"
	"github.com/sirupsen/logrus"
)

// Gossip is this node's part in the gossip of a cluster. Its methods may be called from
// any goroutine.
type Gossip struct {
	view      *view
	list      *memberlist.Memberlist
	transport *netTransport
	log       *logWriter

	stop    context.CancelFunc // ends the joiner and the delivery of events
	wg      sync.WaitGroup     // of these two
	closing sync.Once
	closed  chan struct{}
	err     error // of closing; read after closed
}

// Start takes part in the gossip. It does not wait for any peer: those that
// cannot be reached, or whose host names do not resolve, are tried again for as
// long as the gossip runs. After an error nothing is left running and Packets and Conns
// still belong to the caller.
func Start(cfg Config) (*Gossip, error) {
	logTo := newLogWriter(cfg.Logger, cfg.Trouble)
	v := newView(cfg.Name, cfg.Peers, logTo)
	logTo.udpFailed = v.udpFailed
	keys, err := newRing(cfg.Keys)
	if err != nil {
		return nil, err
	}
	t := newTransport(&cfg, v, logTo)
	t.ring = keys
	settings, joinEvery := cfg.memberlistConfig(t, v, logTo)
	list, err := memberlist.Create(settings)
	if err != nil {
		_ = t.Shutdown() // nothing was started, so nothing can fail
		return nil, fmt.Errorf("gossip: start memberlist: %w", err)
	}
	t.start()

	ctx, stop := context.WithCancel(context.Background())
	g := &Gossip{view: v, list: list, transport: t, log: logTo, stop: stop, closed: make(chan struct{})}
	j := &joiner{
		view: v, log: logTo, interval: joinEvery,
		random: rand.New(rand.NewPCG(cfg.Seed, uint64(len(cfg.Peers)))), // jitter, not a secret
		join: func(name string) error {
			_, err := list.Join([]string{fmt.Sprintf("%s/%s:%d", joinAlias(name), placeholderIP, placeholderPort)})
			return err
		},
	}
	g.wg.Go(func() { j.run(ctx) })
	g.wg.Go(func() { v.deliver(cfg.Changed, ctx.Done()) })
	return g, nil
}

// Members returns the names of the members that seem to be up, this node included, sorted.
func (g *Gossip) Members() []string { return g.view.members(true) }

// SetPeers replaces [Config].Peers while the gossip runs. It copies the map and does not block.
// A new name is admitted at once and joined in the next round. A name that is gone is no longer
// joined or reported, not even as dead.
func (g *Gossip) SetPeers(addrs map[string]string) { g.view.setPeers(addrs) }

// SetKeys replaces [Config].Keys while the gossip runs. Rotate in three steps, each
// on every member before the next: add the new key behind the others, make it first,
// remove the old one. SetKeys refuses to use a first key that was not there before, and to
// drop the one that was first; every step can be taken back. It does not block.
func (g *Gossip) SetKeys(keys [][]byte) error { return g.transport.ring.replace(keys) }

// Refused counts the packets dropped so far because no key opens them, their label is
// another cluster's, or their kind none that members send. It does not block.
func (g *Gossip) Refused() uint64 { return g.transport.refused.Load() }

// Close tells the others that this node leaves and ends everything that Start
// began. The farewell takes at most 400 ms, less when ctx ends earlier, and is left out
// when ctx has ended already. Close then waits, until ctx ends, for the goroutines
// of the package; a call of Changed that is under way holds it up. No change is told once
// Close has returned nil. Connections taken from Config.Conns are closed; Config.Packets is not.
//
// Further calls wait for the first one and return the same.
func (g *Gossip) Close(ctx context.Context) error {
	g.closing.Do(func() {
		g.stop()
		g.view.close()
		go g.shutdown(farewell(ctx))
	})
	select {
	case <-g.closed:
		return g.err
	case <-ctx.Done():
	}
	// Both may be ready; then the work is done.
	select {
	case <-g.closed:
		return g.err
	default:
		return fmt.Errorf("gossip: close, an event may be stuck: %w", ctx.Err())
	}
}

// farewell is the time that there is to say goodbye.
func farewell(ctx context.Context) time.Duration {
	if ctx.Err() != nil {
		return 0
	}
	if deadline, ok := ctx.Deadline(); ok {
		return min(leaveTimeout, time.Until(deadline)/2)
	}
	return leaveTimeout
}

func (g *Gossip) shutdown(goodbye time.Duration) {
	defer close(g.closed)
	if goodbye > 0 {
		// Its only error is that nobody confirmed in time. The others find out
		// by probing then.
		_ = g.list.Leave(goodbye)
	}
	g.log.stop()
	if err := g.list.Shutdown(); err != nil {
		g.err = fmt.Errorf("gossip: close: %w", err)
	}
	g.wg.Wait()
}

// joiner keeps asking peers that are not in the view. memberlist never does: a
// node whose peers start after it, or that was once given up by all, would stay
// alone for ever.
type joiner struct {
	view     *view
	log      *logWriter
	join     func(name string) error
	interval time.Duration
	random   *rand.Rand // of the joiner's goroutine only
	last     string     // failure logged last
	lastAt   time.Time
}

// run joins until ctx ends. The first round is at once.
func (j *joiner) run(ctx context.Context) {
	for {
		j.round(ctx)
		if !pause(ctx, j.pause()) {
			return
		}
	}
}

// pause is the interval give or take a quarter.
func (j *joiner) pause() time.Duration {
	quarter := int64(j.interval / 4)
	return j.interval - time.Duration(quarter) + time.Duration(j.random.Int64N(2*quarter+1))
}

// round asks every missing peer once, one after the other, in random order: the
// first ones may take long to fail, and nobody should always come last.
func (j *joiner) round(ctx context.Context) {
	missing := j.view.members(false)
	j.random.Shuffle(len(missing), func(a, b int) { missing[a], missing[b] = missing[b], missing[a] })
	failed, first := 0, error(nil)
	for _, name := range missing {
		if ctx.Err() != nil {
			return
		}
		addr, err := j.view.addr(name)
		if err != nil || j.view.alive(name) { // it was removed, or another peer of this round told us of it
			continue
		}
		if err := j.join(name); err != nil {
			failed++
			if first == nil {
				first = fmt.Errorf("%q at %s: %w", name, addr, err)
			}
		}
	}
	if ctx.Err() == nil {
		j.report(failed, first)
	}
}

// report logs a round that failed for somebody, unless it looks like the one
// before and that was a short while ago.
func (j *joiner) report(failed int, first error) {
	text := fmt.Sprintf("gossip: %d peers not reached, trying again in about %v", failed, j.interval)
	if failed == 0 || text == j.last && time.Since(j.lastAt) < time.Minute {
		return
	}
	j.last, j.lastAt = text, time.Now()
	j.log.debugf("%s; %v", text, first)
}

// Trouble is a kind of what can be wrong between members.
type Trouble uint8

// The kinds. None of them stops a lock.
const (
	TroubleUDP  Trouble = iota + 1 // a member answers over TCP, but not over UDP
	TroubleKeys                    // packets come that no key opens
	TroubleName                    // another program claims a member's name
)

// Bounds of what one node logs about gossip: a stranger who sends garbage must not
// be able to fill the disk.
const (
	maxLogLine  = 512
	logPeriod   = 10 * time.Second
	linesPeriod = 40 // lines in one period
)

// logWriter passes memberlist's lines and our own on to a logrus logger, for debugging:
// memberlist warns of each packet that is late, and the locks go on without it. What somebody
// has to mend is told as a [Trouble].
type logWriter struct {
	to        logrus.FieldLogger    // nil: silent
	trouble   func(Trouble, string) // never nil
	udpFailed func(name string)     // set before memberlist writes

	mu      sync.Mutex // leaf
	began   time.Time  // of the current period
	lines   int
	stopped bool
}

func newLogWriter(to logrus.FieldLogger, trouble func(Trouble, string)) *logWriter {
	if trouble == nil {
		trouble = func(Trouble, string) {}
	}
	return &logWriter{to: to, trouble: trouble}
}

// Write takes one line of memberlist's. It never fails.
func (w *logWriter) Write(line []byte) (int, error) {
	text := string(line[:min(len(line), 2*maxLogLine)])
	if _, rest, ok := strings.Cut(text, "] "); ok {
		text = rest
	}
	if _, rest, ok := strings.Cut(text, "Was able to connect to "); ok {
		if name, _, ok := strings.Cut(rest, " over TCP but UDP probes failed"); ok {
			w.udpFailed(name)
		}
	}
	w.debugf("%s", text)
	return len(line), nil
}

// stop silences the writer: what memberlist says of being shut down is no news.
func (w *logWriter) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
}

func (w *logWriter) debugf(format string, args ...any) {
	if w.to != nil && w.admit() {
		w.to.Debug(cleanLine(fmt.Sprintf(format, args...)))
	}
}

// admit counts a line, and reports whether there is room for it in this period.
func (w *logWriter) admit() bool {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.began) >= logPeriod {
		w.began, w.lines = now, 0
	}
	w.lines++
	return !w.stopped && w.lines <= linesPeriod
}

// cleanLine cuts a line to length and keeps what strangers sent from drawing on a
// terminal or looking like a second line.
func cleanLine(line string) string {
	line = strings.TrimRight(line, "\n")
	line = line[:min(len(line), maxLogLine)]
	return strings.Map(func(r rune) rune {
		if r == unicode.ReplacementChar || unicode.IsControl(r) {
			return '?'
		}
		return r
	}, line)
}
