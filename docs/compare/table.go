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

// A figure is one measured value, such as a duration in seconds, a rate per second or a fraction.
type figure struct {
	label string
	value float64
	show  func(float64) string
}

type row struct {
	setting string
	label   string
	show    func(float64) string
	values  map[string][]float64 // by column
}

// A table holds the results. Its rows are in the order in which they were first measured.
type table struct{ rows []row }

func (t *table) add(setting, column string, figures ...figure) {
	for _, f := range figures {
		if t.find(setting, f.label) == nil {
			t.rows = append(t.rows, row{setting, f.label, f.show, map[string][]float64{}})
		}
		r := t.find(setting, f.label)
		r.values[column] = append(r.values[column], f.value)
	}
}

// find returns a row, or nil if it was not measured.
func (t *table) find(setting, label string) *row {
	i := slices.IndexFunc(t.rows, func(r row) bool { return r.setting == setting && r.label == label })
	if i < 0 {
		return nil
	}
	return &t.rows[i]
}

// cell returns the median in a column, or the empty string if that column has no values.
func (r *row) cell(column string) string {
	if len(r.values[column]) == 0 {
		return ""
	}
	return r.show(median(r.values[column]))
}

// markdown returns one table for each setting.
func (t *table) markdown() string {
	var b strings.Builder
	for rest := t.rows; len(rest) > 0; {
		n := slices.IndexFunc(rest, func(r row) bool { return r.setting != rest[0].setting })
		if n < 0 {
			n = len(rest)
		}
		b.WriteString(markdownTable(rest[0].setting, rest[:n],
			titleDmutex, titleLongHold, titleRedsync, titleEtcd, titleBestEtcd, titleConsul,
			titleRedsync1, titleRedislock) + "\n")
		rest = rest[n:]
	}
	return b.String()
}

// markdownTable formats rows. It omits the columns that have no values.
func markdownTable(title string, rows []row, columns ...string) string {
	columns = slices.DeleteFunc(columns, func(column string) bool {
		return !slices.ContainsFunc(rows, func(r row) bool { return r.cell(column) != "" })
	})
	var b strings.Builder
	fmt.Fprintf(&b, "| %s | %s |\n|---|%s\n", title, strings.Join(columns, " | "), strings.Repeat("--:|", len(columns)))
	for _, r := range rows {
		fmt.Fprintf(&b, "| %s |", r.label)
		for _, column := range columns {
			fmt.Fprintf(&b, " %s |", r.cell(column))
		}
		b.WriteString("\n")
	}
	return b.String()
}

func mean(values []float64) float64 {
	var sum float64
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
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

// showMilliseconds suits times that consist of round trips, which repeat to the millisecond.
func showMilliseconds(seconds float64) string { return fmt.Sprintf("%.0f ms", seconds*1000) }

// showSeconds suits times that are multiples of a quarter of a second.
func showSeconds(seconds float64) string { return fmt.Sprintf("%.2f s", seconds) }

func showPercent(fraction float64) string { return twoDigits(fraction*100) + " %" }

func showBytes(perSecond float64) string { return twoDigits(perSecond) + " B/s" }

// showMonthly shows a rate in bytes per second as the gigabytes of 30 days.
func showMonthly(perSecond float64) string {
	const month = 30 * 24 * time.Hour
	return twoDigits(perSecond*month.Seconds()/1e9) + " GB"
}

// footer describes the environment, so that the run can be repeated.
func footer(o options) string {
	modules := map[string]string{}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			modules[m.Path] = m.Version
		}
	}
	return fmt.Sprintf("%s, %s/%s with %d cores; rounds: %d of %v; %s, dmutex %s,\n"+
		"redsync %s, redislock %s, go-redis %s, Redis %s, etcd %s with client %s.\n",
		time.Now().Format(time.DateOnly), runtime.GOOS, runtime.GOARCH, runtime.NumCPU(),
		o.rounds, o.duration, runtime.Version(), dmutexVersion(),
		modules["github.com/go-redsync/redsync/v4"], modules["github.com/bsm/redislock"],
		modules["github.com/redis/go-redis/v9"], programVersion("redis-server"),
		programVersion("etcd"), modules["go.etcd.io/etcd/client/v3"])
}

func shortFooter() string {
	return fmt.Sprintf("%s, %s/%s; dmutex %s, etcd %s.\n",
		time.Now().Format(time.DateOnly), runtime.GOOS, runtime.GOARCH, dmutexVersion(), programVersion("etcd"))
}

func dmutexVersion() string {
	return findInOutput(`\S+`, "git", "describe", "--tags", "--always", "--dirty")
}

func programVersion(program string) string {
	return findInOutput(`\d+\.\d+\.\d+`, program, "--version")
}

// findInOutput returns the first match of pattern in a program's output.
func findInOutput(pattern, program string, args ...string) string {
	out, _ := exec.Command(program, args...).Output() // a missing program prints nothing
	return cmp.Or(string(regexp.MustCompile(pattern).Find(out)), "(none)")
}
