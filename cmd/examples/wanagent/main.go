// Command wanagent is an example to copy. It runs on every host of a fleet, elects a leader, writes
// one report a day, and serves the status page. See docs/programs/EMBED.md.
package main

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	peers, err := dmutex.ParsePeers(strings.Fields(os.Getenv("PEERS")))
	if err != nil {
		log.Fatal(err)
	}
	// SECRET is the members' secret on the hosts in PEERS. On any other host it is the clients'
	// secret, and the node then runs as a client: it acquires locks, but does not vote.
	node, err := dmutex.Start(dmutex.Config{
		Name:        os.Getenv("NAME"), // A client needs no name.
		Peers:       peers,
		Credentials: dmutex.Secret(os.Getenv("SECRET")),
		StateDir:    os.Getenv("STATE_DIRECTORY"),
		Slog:        slog.Default(),
	})
	if err != nil {
		log.Fatal(err)
	}
	log.SetPrefix(node.Name() + " ")

	failed := make(chan error, 2)
	go func() { failed <- dmutexhttp.ListenAndServe(os.Getenv("DMUTEX_API"), node) }()
	go func() { failed <- node.Mutex("leader").Lead(context.Background(), lead) }()
	go reportDaily(ctx, node.Mutex("report", dmutex.WithMaxHold(time.Hour)))
	select {
	case <-ctx.Done():
	case err = <-failed:
	}
	stop() // A second signal kills the process.

	// Close stops the leader and the job, and holds their locks until they have returned.
	closing, cancel := context.WithTimeout(context.Background(), time.Minute)
	err = errors.Join(err, node.Close(closing))
	cancel()
	if err != nil {
		log.Fatal(err)
	}
}

// lead works until ctx ends: the lock is lost, an operator moves it, or the program stops.
func lead(ctx context.Context, lease *dmutex.Lease) error {
	token, err := lease.Token(ctx) // Send it with each write, so that a former leader is refused.
	if err != nil {
		return err
	}
	slog.Info("leading", "token", token)
	<-ctx.Done() // Do the work here.
	select {
	case <-time.After(3 * time.Second): // Clean up here. The lock is still held.
	case <-lease.Context().Done(): // The lock is lost, so stop at once.
	}
	slog.Info("no longer leading", "cause", context.Cause(ctx))
	return nil
}

// reportDaily asks for the job until ctx ends. Each day, the first host that asks runs it.
func reportDaily(ctx context.Context, m *dmutex.Mutex) {
	report := func(context.Context, *dmutex.Lease) error {
		slog.Info("writing the report")
		return nil
	}
	for ctx.Err() == nil {
		_, err := m.DoOnce(ctx, dmutex.Schedule{Period: "daily UTC"}, report)
		if err != nil && ctx.Err() == nil {
			slog.Warn("the report has failed", "error", err)
		}
		select {
		case <-time.After(10 * time.Minute):
		case <-ctx.Done():
		}
	}
}
