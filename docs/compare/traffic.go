package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

const (
	trafficServers = 5
	// defaultTTL is the default lease TTL of dmutex.
	defaultTTL = 15 * time.Second
	// trafficWindow is the length of the measurement. It is a multiple of both TTLs.
	trafficWindow = time.Minute
	storedValues  = 10_000
)

// The labels of the rows about traffic.
const (
	labelIdle    = "an idle member"
	labelValues  = "an idle member with 10,000 values"
	labelStandby = "a standby"
	labelLeader  = "the leader"
)

// The title of the table of traffic, and that of its additional column.
const (
	titleTraffic    = "traffic"
	titleDefaultTTL = "dmutex, default TTL"
)

// The most bytes per second that dmutex may need at a TTL of 10 s.
const (
	maxStandbyTraffic = 2860
	maxLeaderTraffic  = 3960
	// maxValuesFactor limits the traffic with stored values, relative to that without them.
	maxValuesFactor = 1.1
)

// An activity is what a cluster does while its traffic is measured.
type activity string

const (
	activityIdle   activity = "idle"
	activityValues activity = "values" // The cluster is idle, but stores values.
	// All servers campaign for one lock, and watch it. Server 0 is the leader.
	activityElection activity = "election"
)

// A trafficCase is a cluster whose traffic is measured.
type trafficCase struct {
	column   string
	ttl      time.Duration
	activity activity
	servers  [][]string // The command lines of the servers.
	// begin starts the activity, and returns when it is under way.
	begin func(context.Context) error
	meter meter
	rates []float64 // The measured bytes per second of each server.
}

// compareTraffic measures and prints the table of traffic. It fails if dmutex exceeds its limits.
func compareTraffic(ctx context.Context, o options, out, progress io.Writer) error {
	if o.update && missing("ss", "etcd") != "" {
		return errors.New("-update needs all results: install ss and etcd")
	}
	if !isInstalled(progress, titleTraffic, []string{"ss"}) {
		return nil
	}
	withEtcd := isInstalled(progress, titleEtcd, []string{"etcd"})
	fmt.Fprintln(progress, "measuring:", titleTraffic)
	cases, err := measureTraffic(ctx, withEtcd)
	if err != nil {
		return fmt.Errorf("%s: %w", titleTraffic, err)
	}
	var t table
	for _, c := range cases {
		fmt.Fprintf(progress, "%s, %s: the servers move %.0f B/s\n", c.column, c.activity, c.rates)
		t.add(titleTraffic, c.column, c.figures()...)
	}
	full := markdownTable(titleTraffic, t.rows, titleDmutex, titleEtcd, titleDefaultTTL) + "\n" + shortFooter()
	if _, err := io.WriteString(out, full); err != nil {
		return err
	}
	if err := checkTraffic(&t); err != nil || !o.update {
		return err
	}
	return updateTrafficDocuments(&t, full)
}

// measureTraffic runs all cases at the same time, because they mostly wait.
func measureTraffic(ctx context.Context, withEtcd bool) ([]*trafficCase, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l, err := newLab("", cancel)
	if err != nil {
		return nil, err
	}
	defer l.close()
	var cases []*trafficCase
	for _, a := range []activity{activityIdle, activityValues, activityElection} {
		cases = append(cases, l.dmutexCase(titleDmutex, sitesTTL, a))
		if a != activityValues {
			cases = append(cases, l.dmutexCase(titleDefaultTTL, defaultTTL, a))
		}
		if withEtcd {
			cases = append(cases, l.etcdCase(a))
		}
	}
	err = together(ctx, len(cases), func(caseCtx context.Context, i int) error {
		c := cases[i]
		if err := c.measure(ctx, caseCtx, l); err != nil {
			return fmt.Errorf("%s, %s: %w", c.column, c.activity, err)
		}
		return nil
	})
	return cases, cmp.Or(context.Cause(ctx), err)
}

// measure starts the servers, which run until labCtx ends, and sets c.rates.
func (c *trafficCase) measure(labCtx, ctx context.Context, l *lab) error {
	ctx, cancel := context.WithTimeout(ctx, trafficWindow+4*patience)
	defer cancel()
	running := &cluster{system: system{title: c.column}}
	for _, line := range c.servers {
		if err := l.serve(labCtx, running, line[0], line[1:]); err != nil {
			return err
		}
	}
	if err := c.begin(ctx); err != nil {
		return err
	}
	// A dmutex node sends more keep-alives for two TTLs after it has been active.
	if err := sleep(ctx, c.ttl*5/2); err != nil {
		return err
	}
	var err error
	c.rates, err = c.meter.rates(ctx, running.pids, trafficWindow)
	return err
}

// figures returns the rows of a case. Server 0 leads etcd's Raft even without an election, so only
// the other servers count as idle.
func (c *trafficCase) figures() []figure {
	others := mean(c.rates[1:])
	switch c.activity {
	case activityIdle:
		return []figure{{labelIdle, others, showBytes}}
	case activityValues:
		return []figure{{labelValues, others, showBytes}}
	default:
		return []figure{{labelStandby, others, showBytes}, {labelLeader, c.rates[0], showBytes}}
	}
}

// checkTraffic returns an error for each row in which dmutex exceeds its limit.
func checkTraffic(t *table) error {
	rate := func(label string) float64 { return median(t.find(titleTraffic, label).values[titleDmutex]) }
	check := func(label string, limit float64) error {
		if rate(label) <= limit {
			return nil
		}
		return fmt.Errorf("%s moves %.0f B/s, but may move at most %.0f B/s", label, rate(label), limit)
	}
	return errors.Join(
		check(labelStandby, maxStandbyTraffic),
		check(labelLeader, maxLeaderTraffic),
		check(labelValues, maxValuesFactor*rate(labelIdle)),
	)
}

// monthlyTraffic returns the table of WAN.md.
func monthlyTraffic(t *table) string {
	rows := slices.DeleteFunc(slices.Clone(t.rows), func(r row) bool { return r.cell(titleDefaultTTL) == "" })
	const column = "per month"
	for i, r := range rows {
		rows[i].show = showMonthly
		rows[i].values = map[string][]float64{column: r.values[titleDefaultTTL]}
	}
	return markdownTable(titleTraffic, rows, column)
}
