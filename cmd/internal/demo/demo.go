// Package demo shows a cluster at work: agents on loopback are asked for one lock again and
// again, at all of them at once; the root of that lock's tree is killed and comes back; and a
// judge that is no part of the cluster watches that the lock never has two holders.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
)

// Limits of a demo.
const (
	MinNodes = 3 // of two, none may be killed: the other alone is no quorum
	MaxNodes = 31
	MinFor   = 6 * time.Second // a third has to outlast the quarantine of the restarted agent
	MaxFor   = 10 * time.Minute
)

// The errors of this package, for errors.Is.
var (
	// ErrVerdict says that the demo ran to its end, and that what it saw is not
	// what a lock promises.
	ErrVerdict = errors.New("demo: the verdict is FAIL")
	// ErrInterrupted says that the context ended before the demo did.
	ErrInterrupted = errors.New("demo: interrupted; all its processes are ended")
	// ErrUsage says that a Config cannot be used.
	ErrUsage = errors.New("demo: wrong usage")
)

// Config says what [Run] shows.
type Config struct {
	Nodes int           // agents, MinNodes to MaxNodes; best 3, 7 or 15
	For   time.Duration // how long they are asked for the lock, from the first one on; MinFor to MaxFor
	JSON  bool          // print the result as one JSON object, and nothing else
	Seed  uint64        // decides the pauses between two locks, not the machine's
	Break bool          // let everybody in without the lock, to see the judge object

	// History gets each lock and unlock that the judge saw, as JSON, one a line; nil:
	// nobody wants it. With it each hold also asks for a fencing token, which costs
	// messages. It is not closed.
	History io.Writer

	// Stdout gets the text, or the JSON object. It is not closed.
	Stdout io.Writer
	// Terminal says that Stdout is a screen on which a line can be written over.
	Terminal bool
}

// Validate reports all faults of c at once. They match ErrUsage.
func (c *Config) Validate() error {
	var errs []error
	if c.Nodes < MinNodes || c.Nodes > MaxNodes {
		errs = append(errs, fmt.Errorf("%w: %d nodes: choose %d to %d, best 3, 7 or 15", ErrUsage, c.Nodes, MinNodes, MaxNodes))
	}
	least := max(MinFor, time.Duration(c.Nodes)*400*time.Millisecond) // the restarted agent must get its turn, too
	if c.For < least || c.For > MaxFor {
		errs = append(errs, fmt.Errorf("%w: %v is too short or too long: choose %v to %v; one process is killed after a third of it and restarted "+
			"after two, and needs more than its quarantine of %v then", ErrUsage, c.For, least, MaxFor, quarantine()))
	}
	return errors.Join(errs...)
}

// leaseTTL is T of the demo's cluster.
func leaseTTL() time.Duration { return dmutex.DefaultLocalConfig().LeaseTTL }

// quarantine is how long a member that has started grants nothing: T x (1 + d).
func quarantine() time.Duration {
	c := dmutex.DefaultLocalConfig()
	return time.Duration(float64(c.LeaseTTL) * (1 + c.MaxClockDrift))
}

// Run shows a demo as cfg says. It blocks until the demo is over, or ctx is done,
// and leaves no process behind. It returns the result when the demo ran to its
// end; what the result is worth, [Result.Err] says. Errors match ErrUsage,
// ErrInterrupted, or say which agent could not do what.
func Run(ctx context.Context, cfg Config) (result *Result, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("demo: find the program to start for each agent: %w", err)
	}
	cluster := fmt.Sprintf("demo-%016x", rand.Uint64()) // so that two demos never mix
	f, err := fleet.New(fleet.Config{
		Members: fleet.Names(cfg.Nodes), Program: []string{self}, Env: []string{fleet.ProgramVariable + "=1"},
		Lock: client.Options{Label: "demo", Brief: true}, Tokens: cfg.History != nil,
		Flags: func(string) []string { return []string{"--profile", "local", "--cluster", cluster} },
	})
	if err != nil {
		return nil, fmt.Errorf("demo: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return newRace(&cfg, f).run(ctx)
}
