package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

// runningTime is how long --check waits for the running agent.
const runningTime = time.Second

// askRunning returns the status of this node's agent; nil when none answers, or that of another node.
func (c *config) askRunning(ctx context.Context) *status.Node {
	addr, err := ResolveAPI(c.savedAPI(ctx), c.token != "")
	if err != nil || c.node.Standalone {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, runningTime)
	defer cancel()
	running, err := client.New(client.Config{Addr: dialAddr(addr), Token: c.token}).Status(ctx)
	if err != nil || running.Name != c.node.Name {
		return nil
	}
	return &running
}

// borrowsState reports whether --check takes the state directory of the running agent: systemd names
// it to the service, but not to a shell. It is no fault of the settings if this user cannot read it.
func (c *config) borrowsState(running *status.Node) bool {
	if running == nil || running.StateDir == "" || c.sources["state"] != "" {
		return false
	}
	_, err := os.ReadFile(filepath.Join(running.StateDir, dmutex.ListFile))
	return !errors.Is(err, os.ErrPermission)
}

// peerChange is how new peers differ from those of the running agent.
type peerChange struct {
	Joining []string `json:"joining"`
	Leaving []string `json:"leaving"`
	Moving  []move   `json:"moving"`
	Reload  bool     `json:"reload"` // is enough for this agent
	Steps   []string `json:"steps"`

	staying []string
}

// move is a member's change of address.
type move struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

// compare adds what the settings would change for the running agent.
func (r *Report) compare(c *config, running *status.Node) {
	if c.node.LeaseTTL != time.Duration(running.LeaseTTL) || c.node.MaxClockDrift != running.MaxClockDrift {
		r.Warnings = append(r.Warnings, fmt.Sprintf("the running agent has a lease TTL of %v and a clock drift of %v: to change them, restart all agents "+
			"one after the other; locks may be lost until all have the same values", time.Duration(running.LeaseTTL), running.MaxClockDrift))
	}
	if maps.Equal(running.Peers, c.addresses()) {
		return
	}
	r.Change = changeOf(running.Peers, c.addresses())
	r.Change.plan(c)
	if r.Change.names() > 0 && !c.node.Client {
		r.Warnings = append(r.Warnings, r.Change.risks(running)...)
	}
}

func changeOf(old, next map[string]string) *peerChange {
	p := &peerChange{Joining: []string{}, Leaving: []string{}, Moving: []move{}}
	for _, name := range slices.Sorted(maps.Keys(next)) {
		if old[name] == "" {
			p.Joining = append(p.Joining, name)
			continue
		}
		p.staying = append(p.staying, name)
		if old[name] != next[name] {
			p.Moving = append(p.Moving, move{name, old[name], next[name]})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		if next[name] == "" {
			p.Leaving = append(p.Leaving, name)
		}
	}
	return p
}

// names is how many names change.
func (p *peerChange) names() int { return len(p.Joining) + len(p.Leaving) }

// plan fills in Reload and Steps.
func (p *peerChange) plan(c *config) {
	fromFile := c.File != "" && strings.HasPrefix(c.sources["peers"], c.File+":")
	moves := c.node.Listen == "" && slices.ContainsFunc(p.Moving, func(m move) bool { return m.Name == c.node.Name })
	p.Reload = fromFile && !moves && !slices.Contains(slices.Concat(p.Joining, p.Leaving), c.node.Name)
	step := func(format string, names []string) {
		if len(names) > 0 {
			p.Steps = append(p.Steps, fmt.Sprintf(format, strings.Join(names, ", ")))
		}
	}
	step("start %s with the new list", p.Joining)
	if fromFile {
		step("give %s the new list, and reload", p.staying)
	} else { // SIGHUP cannot change a flag or a variable
		step("restart %s with the new list, one after the other", p.staying)
	}
	for _, m := range p.Moving {
		step("restart %s, unless it already listens at its new address", []string{m.Name})
	}
	if p.names() > 0 {
		p.Steps = append(p.Steps, `wait until "dmutex members" no longer says "2 lists in force"`)
	}
	step("stop %s", p.Leaving)
}

// risks says what could give a lock two holders, or keep the change from ending.
func (p *peerChange) risks(running *status.Node) []string {
	var risks []string
	if p.names() > 1 {
		risks = append(risks, "changing several names at once can cause two holders of a lock: add or remove one name at a time")
	}
	next := slices.Sorted(slices.Values(slices.Concat(p.staying, p.Joining)))
	if slices.ContainsFunc(running.Lists.Lists, func(l status.List) bool { return l.InForce && !l.Own && !slices.Equal(l.Members, next) }) {
		risks = append(risks, "another change is still under way ("+running.Lists.Summary+`): finish it first; "dmutex members" says how`)
	}
	return risks
}

// text is the change for people; empty for nil.
func (p *peerChange) text() string {
	if p == nil {
		return ""
	}
	var b strings.Builder
	line := func(start string, items ...string) {
		if len(items) > 0 {
			b.WriteString("  " + start + console.Escape(strings.Join(items, ", ")) + "\n")
		}
	}
	b.WriteString("\nCompared with the running agent:\n")
	line("joining: ", p.Joining...)
	line("leaving: ", p.Leaving...)
	for _, m := range p.Moving {
		line("moving: ", m.Name+" from "+m.From+" to "+m.To)
	}
	enough := "not enough"
	if p.Reload {
		enough = "enough"
	}
	b.WriteString("For this agent a reload is " + enough + ". Go in this order:\n")
	for i, step := range p.Steps {
		line(fmt.Sprintf("%d. ", i+1), step)
	}
	return b.String() + "\n"
}
