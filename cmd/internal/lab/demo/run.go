package demo

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

// TTL is the lease TTL of the agents. It makes a short lease last long enough for a person to see.
const TTL = 2 * time.Second

// Result is the outcome of a demo. Its JSON form is the output of --json.
type Result struct {
	chaos.Report

	// Messages is only set if all checks passed.
	Messages Messages `json:"messages,omitzero"`
}

// Messages compares the cost of acquiring and releasing a free lock, without keep-alives.
type Messages struct {
	// ShortLock is the median of what the agents sent for one short lock on each node.
	ShortLock int `json:"short_lock"`
	// Broadcast is what a request, a grant and a release for each other member add up to.
	Broadcast int `json:"broadcast"`
}

// FleetConfig returns the members and the settings that the demo needs.
func FleetConfig(nodes int) fleet.Config {
	return fleet.Config{
		Members: fleet.Names(nodes),
		Lock:    client.Options{Label: "demo", Brief: true},
		Tokens:  true,
		Flags:   func(string) []string { return []string{"--ttl", TTL.String()} },
	}
}

// Run runs [chaos.Demo] on the fleet, and then counts the messages of a short lock. The function
// observe may be nil. The verdict is Result.Err, and an error means that there is no result.
func Run(ctx context.Context, f *fleet.Fleet, o chaos.DemoOptions, observe func(chaos.Event)) (*Result, error) {
	report, err := chaos.Demo(ctx, f, o, observe)
	if err != nil {
		return nil, err
	}
	result := &Result{Report: *report}
	if !report.OK {
		return result, nil
	}
	result.Messages, err = countMessages(ctx, f)
	switch {
	case ctx.Err() != nil:
		return nil, chaos.ErrInterrupted
	case err != nil:
		return nil, fmt.Errorf("count the messages of a short lock: %w", err)
	}
	return result, nil
}

// countMessages acquires and releases a short lock on each node in turn, and reads the agents'
// counters in between.
func countMessages(ctx context.Context, f *fleet.Fleet) (Messages, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := f.AwaitMembers(ctx, chaos.DemoLock); err != nil {
		return Messages{}, err
	}
	before, err := messagesSent(ctx, f)
	if err != nil {
		return Messages{}, err
	}
	var costs []int
	for _, node := range f.Nodes() {
		// The leases of dmutex.Connect are long holds, which take more messages.
		lease, err := f.Client(node).Lock(ctx, chaos.DemoLock, client.Options{Brief: true})
		if err == nil {
			err = lease.Unlock(ctx)
		}
		if err != nil {
			return Messages{}, fmt.Errorf("lock on %s: %w", node, err)
		}
		after, err := messagesSent(ctx, f)
		if err != nil {
			return Messages{}, err
		}
		costs = append(costs, after-before)
		before = after
	}
	slices.Sort(costs)
	return Messages{ShortLock: costs[len(costs)/2], Broadcast: 3 * (len(costs) - 1)}, nil
}

// messagesSent returns the number of lock messages that the agents have sent since their start.
func messagesSent(ctx context.Context, f *fleet.Fleet) (int, error) {
	routine := regexp.MustCompile(`(?i)keep.?alive|value`) // Idle members send these too.
	isLockMessage := func(series string) bool {
		return strings.HasPrefix(series, `dmutex_messages_total{direction="sent"`) && !routine.MatchString(series)
	}
	var sum int
	for _, node := range f.Nodes() {
		sent, err := f.Metric(ctx, node, isLockMessage)
		if err != nil {
			return 0, err
		}
		sum += sent
	}
	return sum, nil
}
