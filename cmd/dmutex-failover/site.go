package main

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// site is one instance of the program. It checks the servers, publishes the results to the other
// sites, and competes with the other sites to update the records.
type site struct {
	cfg     *config
	node    *dmutex.Node
	log     *slog.Logger
	metrics exporter
	// Signals that some site has a new vote, or that this site has changed a record.
	recount chan struct{}
}

func newSite(cfg *config, node *dmutex.Node, log *slog.Logger) *site {
	return &site{
		cfg:     cfg,
		node:    node,
		log:     log.With("node", node.Name()),
		metrics: newExporter(),
		recount: make(chan struct{}, 1),
	}
}

// run blocks until ctx ends. Each address and each service has its own goroutine, so that a slow
// check, a busy lock or a slow DNS server cannot keep this site from reporting that another
// address has recovered.
func (st *site) run(ctx context.Context) {
	var wg sync.WaitGroup
	var counts []chan votes
	for _, s := range st.cfg.Services {
		for _, addr := range s.all() {
			wg.Go(func() { st.checkLoop(ctx, s, addr) })
		}
		counted := make(chan votes, 1)
		counts = append(counts, counted)
		wg.Go(func() { st.reconcileLoop(ctx, s, counted) })
	}
	wg.Go(func() { st.watchLoop(ctx) })
	st.countLoop(ctx, counts)
	wg.Wait()
}

// wait blocks until the channel delivers a time or ctx ends. It returns false if ctx has ended.
func wait(ctx context.Context, until <-chan time.Time) bool {
	select {
	case <-until:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// async starts f in a goroutine, and returns a function that waits for its results. It lets callers
// overlap round trips, which are slow between distant sites.
func async[A, B any](f func() (A, B)) func() (A, B) {
	var a A
	var b B
	var wg sync.WaitGroup
	wg.Go(func() { a, b = f() })
	return func() (A, B) {
		wg.Wait() // Unlike waiting for a sync.Once, this lets virtual time advance in tests.
		return a, b
	}
}
