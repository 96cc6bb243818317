package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/transport/x/async"
)

// resetTime is how long Break answers every segment between two nodes with a reset. This is long
// enough for both nodes to send something on every connection.
const resetTime = 100 * time.Millisecond

// applyChanges updates the packet filters after each change, until ctx is done.
func (h *hosts) applyChanges(ctx context.Context) {
	defer close(h.done)
	for {
		select {
		case <-h.wake:
		case <-ctx.Done():
			return
		}
		if err := h.applyRules(ctx); err != nil && ctx.Err() == nil {
			h.err = errors.Join(h.err, fmt.Errorf("packet filter: %w", err))
			return
		}
	}
}

// applyRules brings the packet filters up to date, and blocks for tens of milliseconds. The update
// of each host is atomic. The hosts are updated concurrently, because a fault would otherwise last
// longer by the time of one update for each host.
func (h *hosts) applyRules(ctx context.Context) error {
	errs := make([]error, len(h.names))
	var updates sync.WaitGroup
	for i, name := range h.names {
		if rules := h.rules(name); !slices.Equal(h.installed[name], rules) {
			h.installed[name] = rules
			updates.Go(func() { errs[i] = ip(ctx, script(rules), "netns", "exec", h.namespace(i), "nft", "-f", "-") })
		}
	}
	updates.Wait()
	return errors.Join(errs...)
}

// script returns an nft script that replaces the rules of a host in one transaction.
func script(rules []string) string {
	const flush = "flush ruleset\n"
	if len(rules) == 0 {
		return flush
	}
	return flush + "table ip dmutex {\nchain in {\ntype filter hook input priority 0;\n" +
		strings.Join(rules, "\n") + "\n}\n}\n"
}

// rules returns the nft rules for the incoming packets of a host.
func (h *hosts) rules(to string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var rules []string
	for i, from := range h.names {
		if from != to {
			for _, action := range actions(h.links[[2]string{from, to}], h.resets[[2]string{from, to}] > 0) {
				rules = append(rules, "ip saddr "+address(i)+" "+action)
			}
		}
	}
	return rules
}

// actions returns the nft statements that apply the faults in l to incoming packets.
func actions(l lab.Link, reset bool) []string {
	const drop, tcp = "counter drop", "meta l4proto tcp "
	switch {
	case reset:
		return []string{tcp + "counter reject with tcp reset"}
	case l.Cut, l.Loss >= 1:
		return []string{drop}
	}
	var list []string
	if l.Loss > 0 {
		list = append(list, fmt.Sprintf("numgen random mod 1000 < %d %s", int(l.Loss*1000), drop))
	}
	if l.BytesPerSecond > 0 {
		list = append(list, fmt.Sprintf("limit rate over %d bytes/second burst 16384 bytes %s", l.BytesPerSecond, drop))
	}
	return list
}

// change calls f with the mutex held, and then schedules an update of the packet filters.
func (h *hosts) change(f func()) {
	h.mu.Lock()
	f()
	h.mu.Unlock()
	async.Signal(h.wake)
}

// check panics if there is no link between the two nodes, as chaos.Network requires.
func (h *hosts) check(from, to string) {
	if from == to || !slices.Contains(h.names, from) || !slices.Contains(h.names, to) {
		panic(fmt.Sprintf("no link from %q to %q", from, to))
	}
}

// Set implements chaos.Network. It takes effect within tens of milliseconds.
func (h *hosts) Set(from, to string, l lab.Link) {
	h.check(from, to)
	h.change(func() { h.links[[2]string{from, to}] = l })
}

// SetAll implements chaos.Network.
func (h *hosts) SetAll(f func(from, to string) lab.Link) {
	h.change(func() {
		for dir := range h.links {
			h.links[dir] = f(dir[0], dir[1])
		}
	})
}

// Isolate implements chaos.Network.
func (h *hosts) Isolate(names ...string) {
	h.change(func() {
		for dir, l := range h.links {
			if slices.Contains(names, dir[0]) != slices.Contains(names, dir[1]) {
				l.Cut = true
				h.links[dir] = l
			}
		}
	})
}

// Heal implements chaos.Network.
func (h *hosts) Heal() { h.SetAll(func(string, string) lab.Link { return lab.Link{} }) }

// Break implements chaos.Network. It also refuses new connections for a moment.
func (h *hosts) Break(a, b string) {
	h.check(a, b)
	set := func(by int) {
		h.change(func() {
			h.resets[[2]string{a, b}] += by
			h.resets[[2]string{b, a}] += by
		})
	}
	set(1)
	time.AfterFunc(resetTime, func() { set(-1) })
}
