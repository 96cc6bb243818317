package main

import (
	"cmp"
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A figure is one measured value, either a duration in seconds or a rate per second.
type figure struct {
	label string
	value float64
	show  func(float64) string
}

type row struct {
	label  string
	delay  time.Duration
	show   func(float64) string
	values map[string][]float64 // by column
}

// A table holds the results. Its rows are in the order in which they were first measured.
type table struct{ rows []row }

func (t *table) add(column string, delay time.Duration, figures ...figure) {
	for _, f := range figures {
		i := slices.IndexFunc(t.rows, func(r row) bool { return r.label == f.label && r.delay == delay })
		if i < 0 {
			i = len(t.rows)
			t.rows = append(t.rows, row{f.label, delay, f.show, map[string][]float64{}})
		}
		t.rows[i].values[column] = append(t.rows[i].values[column], f.value)
	}
}

func (t *table) markdown(columns []system) string {
	var b strings.Builder
	line := func(first string, cell func(title string) string) {
		fmt.Fprintf(&b, "| %s |", first)
		for _, c := range columns {
			fmt.Fprintf(&b, " %s |", cell(c.title))
		}
		b.WriteString("\n")
	}
	line("without delay", func(title string) string { return title })
	line("---", func(string) string { return "--:" })
	for i, r := range t.rows {
		if i > 0 && r.delay != t.rows[i-1].delay {
			line(fmt.Sprintf("**with a round trip of %g ms**", float64(r.delay)/1e6), func(string) string { return "" })
		}
		line(r.label, func(title string) string {
			if len(r.values[title]) == 0 {
				return ""
			}
			return r.show(median(r.values[title]))
		})
	}
	return b.String()
}

func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(values))
	return (s[(len(s)-1)/2] + s[len(s)/2]) / 2
}

// twoDigits rounds v to two significant digits, because a third digit would only show noise.
func twoDigits(v float64) string {
	v, _ = strconv.ParseFloat(fmt.Sprintf("%.2g", v), 64)
	if v < 10 {
		return fmt.Sprintf("%#.2g", v)
	}
	s := fmt.Sprintf("%.0f", v)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func showRate(v float64) string { return twoDigits(v) + "/s" }

func showTime(seconds float64) string {
	if seconds >= 1 {
		return twoDigits(seconds) + " s"
	}
	return twoDigits(seconds*1000) + " ms"
}

// footer describes the environment, so that the run can be repeated.
func footer(o options) string {
	modules := map[string]string{}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			modules[m.Path] = m.Version
		}
	}
	const version = `\d+\.\d+\.\d+`
	return fmt.Sprintf("%s, %s/%s with %d cores; rounds: %d of %v; %s, dmutex %s, redsync %s, redislock %s, go-redis %s, Redis %s, etcd %s with client %s.",
		time.Now().Format(time.DateOnly), runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), o.rounds, o.duration, runtime.Version(),
		findInOutput(`\S+`, "git", "describe", "--tags", "--always", "--dirty"),
		modules["github.com/go-redsync/redsync/v4"], modules["github.com/bsm/redislock"], modules["github.com/redis/go-redis/v9"],
		findInOutput(version, "redis-server", "--version"), findInOutput(version, "etcd", "--version"), modules["go.etcd.io/etcd/client/v3"])
}

// findInOutput returns the first match of pattern in a program's output.
func findInOutput(pattern, program string, args ...string) string {
	out, _ := exec.Command(program, args...).Output() // a missing program prints nothing
	return cmp.Or(string(regexp.MustCompile(pattern).Find(out)), "(none)")
}
