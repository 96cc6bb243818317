//go:build kubernetes

package kubernetes

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	// leaderScript prints the same lines as the example of package resourcelock. All nodes share one
	// clock, so their times are comparable.
	leaderScript = `while echo "leader $HOSTNAME $EPOCHREALTIME"; do sleep 0.1; done`
	// proberScript acquires a new lock every half second. An attempt fails after two seconds.
	proberScript = `trap exit TERM; while sleep 0.5; do
		/opt/dmutex/dmutex lock "$HOSTNAME/$EPOCHREALTIME" --wait 2s -- true && echo probe ok || echo "probe failed at $(date +%T)"
	done`
)

// candidate returns the command of a pod that competes for the leadership.
func candidate() []string {
	return []string{"/opt/dmutex/dmutex", "lock", "candidate", "--", "sh", "-c", leaderScript}
}

// deploy applies the chart's example of a leader under another name and with another command.
func (c *cluster) deploy(name string, command ...string) {
	c.Helper()
	c.apply(name, c.example(name, command...))
}

// example returns the manifest for deploy. It ends with the specification of the pod.
func (c *cluster) example(name string, command ...string) string {
	c.Helper()
	example, err := os.ReadFile(filepath.Join(root, chart, "examples/leader.yaml"))
	if err != nil {
		c.Fatal(err)
	}
	list, _ := json.Marshal(command) // Strings can always be encoded.
	text := regexp.MustCompile(`command: \[/opt.*\n.*args: .*`).ReplaceAllLiteralString(string(example), "command: "+string(list))
	return strings.ReplaceAll(text, ": leader", ": "+name)
}

// apply applies the manifest of a Deployment, and waits for its pods.
func (c *cluster) apply(name, manifest string) {
	c.Helper()
	c.sh("kubectl apply -f - <<'END'\n%sEND", manifest)
	c.sh("kubectl rollout status deployment/%s --timeout=%v", name, patience)
}

// term is the time during which one process acted as the leader.
type term struct {
	node, pod   string
	first, last time.Time
}

func (t term) String() string {
	const layout = "15:04:05.000"
	return fmt.Sprintf("%s on %s from %s to %s", t.pod, t.node, t.first.Format(layout), t.last.Format(layout))
}

// terms returns the terms of a Deployment in the order of their beginnings. A process has at most
// one term, because it exits when it loses the leadership.
func (c *cluster) terms(deployment string) []term {
	c.Helper()
	var terms []term
	leads := regexp.MustCompile(`^leader \S+ \d`) // The container also prints errors.
	for _, out := range c.outputs(deployment+"-*", "app") {
		lines := slices.DeleteFunc(out.lines, func(line string) bool { return !leads.MatchString(line) })
		if len(lines) > 0 {
			terms = append(terms, term{out.node, out.pod, c.timeOf(lines[0]), c.timeOf(lines[len(lines)-1])})
		}
	}
	slices.SortFunc(terms, func(a, b term) int { return a.first.Compare(b.first) })
	return terms
}

// timeOf parses the end of a leader's line, which is in RFC 3339 format or in seconds since 1970.
func (c *cluster) timeOf(line string) time.Time {
	c.Helper()
	text := line[strings.LastIndex(line, " ")+1:]
	if seconds, err := time.ParseDuration(text + "s"); err == nil {
		return time.Unix(0, 0).Add(seconds).UTC()
	}
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		c.Fatal(err)
	}
	return at
}

// overlaps describes each pair of terms in which two processes led at the same time.
func overlaps(terms []term) []string {
	var found []string
	for i, earlier := range terms {
		for _, later := range terms[i+1:] {
			if !later.first.After(earlier.last) {
				found = append(found, fmt.Sprintf("%v, and %v", earlier, later))
			}
		}
	}
	return found
}

// leader waits until a process of the Deployment acts as the leader, and returns its term. It
// ignores a leader on the given node.
func (c *cluster) leader(deployment, exceptNode string) (leader term) {
	c.Helper()
	now := time.Now()
	c.await("a leader of "+deployment, func() (any, bool) {
		terms := c.terms(deployment)
		i := slices.IndexFunc(terms, func(t term) bool { return t.last.After(now) && t.node != exceptNode })
		if i >= 0 {
			leader = terms[i]
		}
		return terms, i >= 0
	})
	return leader
}

// expectTerms checks that a Deployment has a leader, never had two, and has had the given number.
func (c *cluster) expectTerms(deployment string, want int) {
	c.Helper()
	c.leader(deployment, "")
	terms := c.terms(deployment)
	for _, pair := range overlaps(terms) {
		c.Errorf("two leaders: %s", pair)
	}
	if len(terms) != want {
		c.Errorf("%s has had %d leaders, want %d: %v", deployment, len(terms), want, terms)
	}
}

// startWorkload starts three candidates for one leadership, and three probers.
func (c *cluster) startWorkload() {
	c.Helper()
	c.deploy("candidate", candidate()...)
	c.deploy("prober", "sh", "-c", proberScript)
	c.leader("candidate", "")
}

// expectProbes checks that the probers still run, and that no probe has failed outside of the nodes
// that were partitioned.
func (c *cluster) expectProbes(partitioned ...string) {
	c.Helper()
	count := func() int { return len(c.grep("prober-*", "app", "probe ok")) }
	before := count()
	c.await("more probes", func() (any, bool) { return before, count() > before })
	failed := 0
	for _, out := range c.outputs("prober-*", "app") {
		failures := slices.DeleteFunc(out.lines, func(line string) bool { return line == "probe ok" })
		if len(failures) > 0 && !slices.Contains(partitioned, out.node) {
			failed++
			c.Errorf("%s on %s:\n%s", out.pod, out.node, strings.Join(failures, "\n"))
		}
	}
	c.Logf("%d probes succeeded, and %d probers on connected nodes had a failure", count(), failed)
}

// expectUndisturbed checks that the first leader still leads, and that no probe has failed.
func (c *cluster) expectUndisturbed() {
	c.Helper()
	c.expectTerms("candidate", 1)
	c.expectProbes()
}
