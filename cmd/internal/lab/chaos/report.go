package chaos

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// ErrVerdict means that a run finished and at least one of its checks failed.
var ErrVerdict = errors.New("the verdict is FAIL")

// Report is the outcome of a run. Its JSON form is the output of the --json flags.
type Report struct {
	Version  int      `json:"version"` // The version of the JSON format, currently 1.
	OK       bool     `json:"ok"`
	Failures []string `json:"failures"` // One sentence for each failed check.

	Seed    uint64        `json:"seed"`
	Nodes   int           `json:"nodes"`
	TTL     time.Duration `json:"ttl_ns"`
	RTT     time.Duration `json:"rtt_ns"`
	For     time.Duration `json:"for_ns"`
	Workers int           `json:"workers"`
	Locks   int           `json:"locks"`

	Faults map[Kind]int `json:"faults"` // The number of injected faults of each kind.
	Total  int          `json:"faults_total"`
	// The number of faults that were skipped because their node was still down.
	Skipped int `json:"faults_skipped"`

	Counts
	Reused uint64 `json:"reused,omitempty"` // The number of leases that came from a cached lock.

	Values       Values       `json:"values,omitzero"`
	Mixed        Mixed        `json:"mixed,omitzero"`
	Availability Availability `json:"availability,omitzero"` // Demo does not check availability.
	Healing      Healing      `json:"healing"`
	Leaks        Leaks        `json:"leaks,omitzero"` // Demo does not check for leaks.
	// Counts of the errors from Acquire, which are expected during faults.
	Errors map[string]int `json:"errors"`

	timeline *timeline
	injected []*injection
}

// Healing describes how quickly the workers acquired locks after the faults had ended.
type Healing struct {
	// The longest wait for a lock, not counting any time before the faults ended.
	LongestMS float64  `json:"longest_ms"`
	BoundMS   float64  `json:"bound_ms"` // The longest wait that is allowed.
	Stuck     []string `json:"stuck"`    // The workers that acquired no lock with a token within the bound.
}

// Err returns nil if all checks passed. Otherwise it returns an error that matches [ErrVerdict] and
// lists the failures.
func (r *Report) Err() error {
	if r.OK {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrVerdict, strings.Join(r.Failures, "; "))
}

func (r *Report) fail(format string, args ...any) {
	r.OK = false
	r.Failures = append(r.Failures, fmt.Sprintf(format, args...))
}

// report evaluates the safety and recovery checks. The workers and the faults must have stopped.
func (r *run) report(h Healing) *Report {
	rep := &Report{
		Version:  1,
		OK:       true,
		Failures: []string{},
		Seed:     r.Seed,
		Nodes:    len(r.plan.Nodes),
		TTL:      r.TTL,
		RTT:      r.RTT,
		For:      r.For,
		Workers:  len(r.workers),
		Locks:    len(r.locks),
		Reused:   r.reused.Load(),
		Faults:   make(map[Kind]int),
		Total:    len(r.injector.injected),
		Skipped:  r.injector.skipped,
		Healing:  h,
		Errors:   r.errors,
		timeline: r.timeline,
		injected: r.injector.injected,
	}
	for _, f := range rep.injected {
		rep.Faults[f.Kind]++
	}
	for _, c := range r.checkers {
		rep.add(c.counts)
	}
	if rep.Overlaps > 0 {
		rep.fail("%d overlaps, the first %s", rep.Overlaps, r.firstOverlap)
	}
	if rep.TokenFaults > 0 {
		rep.fail("%d of %d fencing tokens were not higher than all earlier ones", rep.TokenFaults, rep.Tokens)
	}
	if rep.Acquisitions == 0 || rep.Tokens == 0 {
		rep.fail("there was nothing to check: %d leases and %d fencing tokens", rep.Acquisitions, rep.Tokens)
	}
	if r.Cached && rep.Reused == 0 {
		rep.fail("no node cached a lock: run for longer")
	}
	if len(h.Stuck) > 0 {
		rep.fail("%d workers acquired no lock with a token within %.1f s after the faults: %s",
			len(h.Stuck), h.BoundMS/1000, strings.Join(h.Stuck, ", "))
	}
	for _, node := range r.plan.Nodes {
		if err := r.target.Check(node); err != nil {
			rep.fail("%s was not running at the end: %v", node, err)
		}
	}
	return rep
}

// milliseconds converts d to milliseconds with three decimals.
func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// Text formats the report of [Run] as a short table, followed by the verdict.
func (r *Report) Text() string {
	var b strings.Builder
	row := func(title, format string, args ...any) {
		fmt.Fprintf(&b, "%-13s "+format+"\n", append([]any{title}, args...)...)
	}
	kinds := make([]string, 0, len(r.Faults))
	for _, k := range Kinds() {
		if r.Faults[k] > 0 {
			kinds = append(kinds, fmt.Sprintf("%s %d", k, r.Faults[k]))
		}
	}
	if r.Skipped == 0 {
		row("faults", "%d (%s)", r.Total, strings.Join(kinds, ", "))
	} else {
		row("faults", "%d of %d (%s); %d skipped: %s",
			r.Total, r.Total+r.Skipped, strings.Join(kinds, ", "), r.Skipped, skipReason)
	}
	row("leases", "%d acquired, %d handoffs, %d expired before their worker finished",
		r.Acquisitions, r.Handoffs, r.Expired)
	if r.Reused > 0 {
		row("cached", "%d leases needed no new request", r.Reused)
	}
	row("overlaps", "%d", r.Overlaps)
	row("tokens", "%d checked, %d out of order", r.Tokens, r.TokenFaults)
	if v := r.Values; v.Counters > 0 {
		row("values", "%d swaps acknowledged, %d with an unknown outcome, %d reads; the %d counters add up to %d",
			v.Swaps, v.Unknown, v.Reads, v.Counters, v.Sum)
	}
	if x := r.Mixed; x.Changes > 0 {
		row("other kinds", "%d readers, up to %d at once; %d writers; "+
			"%d slots, up to %d at once; %d pairs of locks; %d results of watches",
			x.Readers, x.MostReaders, x.Writers, x.Slots, x.MostSlots, x.Sets, x.Changes)
	}
	a := r.Availability
	row("availability", "%.1f %%: a connected majority existed in %d of %d seconds; "+
		"a lock was held in %d of them, and acquired in %d",
		100*a.Ratio, a.Quorate, a.Seconds, a.Served, a.Acquired)
	row("recovery", "the longest wait was %.2f s, and the limit is %.1f s",
		r.Healing.LongestMS/1000, r.Healing.BoundMS/1000)
	l := r.Leaks
	row("leaks", "%s after %.0f s: %d MiB, %d goroutines, %d descriptors; after a restart: %d MiB, %d, %d",
		l.Node, l.Seconds, l.Old.Bytes>>20, l.Old.Goroutines, l.Old.Descriptors,
		l.Fresh.Bytes>>20, l.Fresh.Goroutines, l.Fresh.Descriptors)
	if r.OK {
		b.WriteString("\nPASS\n")
	} else {
		fmt.Fprintf(&b, "\nFAIL: %s\n", strings.Join(r.Failures, "\n      "))
	}
	return b.String()
}
