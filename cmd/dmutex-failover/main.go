// Command dmutex-failover runs at several sites, takes the address of a dead server out of the DNS when
// enough sites find it down, and puts it back when as many find it up. docs/FAILOVER.md is its guide.
//
// It is meant to be copied, and uses nothing of dmutex that your program cannot:
//
//	check.go    is this address up?
//	votes.go    a site says what it sees by holding a lock, and counts the locks of all
//	plan.go     which change the votes call for
//	decide.go   how one site makes that change under a lock
//	rfc2136.go  a record in a DNS server, which refuses late writers
//	libdns.go   a record at a DNS provider
//	exec.go     a record behind a command
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

const usage = `Usage: dmutex-failover [flags]

Run dmutex-failover at several sites to keep failed servers out of a DNS record.
The sites check each address and vote on the result.

  - An address that is down is removed only while another address in the record
    is up. If all servers fail together, the record does not change.
  - An address under "addresses" is a primary. It is added when it is up.
  - An address under "standby" is added only when every primary is down. It is
    removed when a primary is up and in the record.

Flags:
`

func main() {
	path := flag.String("config", "/etc/dmutex/failover.toml", "the configuration `file`, see docs/FAILOVER.md")
	name := flag.String("name", "", "this site's `name` among the peers; default: the one in its keys")
	command := flag.String("exec", "", "run this `command` to read and change records, instead of what the file says")
	dryRun := flag.Bool("dry-run", false, "check and vote, but only log what this site would change")
	flag.Usage = func() {
		fmt.Fprint(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	cfg, err := readConfig(*path, *name, *command)
	if flag.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q: see --help", flag.Arg(0))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(64)
	}
	cfg.dryRun = *dryRun
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	if err := run(cfg, log); err != nil {
		log.Error("stopped", "error", err)
		os.Exit(1)
	}
}

// run lasts until a signal comes, or the node stops.
func run(cfg *config, log *slog.Logger) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg.node.Slog = log
	node, err := dmutex.Start(cfg.node)
	if err != nil {
		return err
	}
	go func() {
		<-node.Done()
		stop()
	}()
	a := newAgent(cfg, node, log)
	if err = a.metrics.serve(cfg.Metrics, node); err == nil {
		a.log.Info("started", "sites", len(cfg.node.Peers), "agree", cfg.Agree, "services", len(cfg.Services), "dry_run", cfg.dryRun)
		a.run(ctx)
	}
	closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(err, node.Err(), node.Close(closing))
}

// agent is one site.
type agent struct {
	*config
	node    *dmutex.Node
	log     *slog.Logger
	metrics exporter
	news    chan struct{} // this site has voted, or changed a record: count now
}

func newAgent(cfg *config, node *dmutex.Node, log *slog.Logger) *agent {
	return &agent{config: cfg, node: node, log: log.With("node", node.Name()), metrics: newExporter(), news: make(chan struct{}, 1)}
}

// run has a goroutine for each address and each service, so that a slow check, a busy lock or a slow
// DNS server never leaves an old vote standing.
func (a *agent) run(ctx context.Context) {
	var wg sync.WaitGroup
	var counts []chan votes
	for _, s := range a.Services {
		for _, addr := range s.all() {
			wg.Go(func() { a.watch(ctx, s, addr) })
		}
		counted := make(chan votes, 1)
		counts = append(counts, counted)
		wg.Go(func() { a.follow(ctx, s, counted) })
	}
	a.keepCounting(ctx, counts)
	wg.Wait()
}
