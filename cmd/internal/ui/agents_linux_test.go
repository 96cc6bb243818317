//go:build slow

package ui_test

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/fleet"
	"github.com/treequorum/dmutex/cmd/internal/stall"
)

// promised is how long the page may take to show what has happened.
const promised = 2 * time.Second

var update = flag.Bool("update", false, "write the pictures of the status page in docs")

func TestMain(m *testing.M) {
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(cli.Main())
	}
	os.Exit(m.Run())
}

// agents is a cluster of real agents with the default lease TTL.
type agents struct {
	*fleet.Fleet

	t testing.TB
}

// startAgents starts a cluster, and waits until each agent is ready.
func startAgents(t testing.TB, names ...string) *agents {
	t.Helper()
	f := fleet.NewForTest(t, fleet.Config{Members: names})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	err := f.StartAll(ctx)
	if err == nil {
		err = f.AwaitReady(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &agents{Fleet: f, t: t}
}

// must fails the test if err is not nil.
func (a *agents) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

// holder is a command that holds a lock until its standard input ends.
type holder struct {
	*fleet.Process

	t     testing.TB
	stdin io.Closer
	lines *bufio.Reader
}

// lock starts a command that acquires a lock.
func (a *agents) lock(agent, name, label string) *holder {
	a.t.Helper()
	cmd := a.Command("lock", "--api", a.API(agent), name, "--label", label, "--", "sh", "-c", "echo held; cat")
	if *update { // The picture shows the agent's name as the caller's host. That needs root.
		cmd.Args = append([]string{"sh", "-c", `exec unshare --uts sh -c 'hostname "$0"; exec "$@"' "$@"`, "sh", agent, cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
	}
	lines, stdout := io.Pipe()
	cmd.Stdout = stdout
	stdin, err := cmd.StdinPipe()
	a.must(err)
	p, err := a.Run(cmd)
	a.must(err)
	go func() {
		<-p.Done()
		_ = stdout.Close()
	}()
	a.t.Cleanup(func() { _ = p.Kill() })
	return &holder{Process: p, t: a.t, stdin: stdin, lines: bufio.NewReader(lines)}
}

// held waits until the command holds the lock.
func (h *holder) held() {
	h.t.Helper()
	if _, err := h.lines.ReadString('\n'); err != nil {
		h.t.Fatalf("dmutex lock ended: %v, %s", err, h.Stderr())
	}
}

// within checks that the page shows a change in time. The change must have just been made.
func within(t testing.TB, p *tab, what, expression string) {
	t.Helper()
	took := p.await(what, expression)
	t.Logf("%s: shown after %v", what, took.Round(time.Millisecond))
	if took > promised {
		stall.Timing(t).Errorf("%s: shown after %v, want %v at most", what, took, promised)
	}
}

// The page shows each event in a real cluster within 2 seconds: a handoff, the crash of one member
// and of a majority, and a pause and the crash of the page's own agent.
func TestPageOfAgents(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		browser := startBrowser(t)
		f := startAgents(t, "a", "b", "c")
		p := open(t, browser, "http://"+f.API("c")+"/ui#lock=nightly", wide, high)
		p.await("it is live", isLive)
		p.text(`location.hash = "#lock=a%07name"`)
		p.shows("#lock-why", "has the control or invisible character U+0007: remove it")
		p.text(`location.hash = "#lock=nightly"`)
		p.shows("#holder", "nobody")
		first := f.lock("a", "nightly", "the first")
		first.held()
		second := f.lock("b", "nightly", "the second")
		p.shows("#holder", "the first")
		p.shows("#waiters", "the second")
		p.shows("#locks", "nightly")
		_ = first.stdin.Close()
		second.held()
		f.lock("a", "nightly", "the first")
		within(t, p, "the holder changes", `/the second[^]*Agent\s+b\s/.test(document.querySelector("#holder").innerText)`)
		testFrozen(t, p, f)
		testKilled(t, p, f)
	})
}

func testFrozen(t testing.TB, p *tab, f *agents) {
	t.Helper()
	p.await("it is live", isLive)
	f.must(f.Stop("c"))
	within(t, p, "the page's agent is paused",
		`document.body.dataset.feed === "stale" && /^This agent does not answer\s+This data is \d+ s old/.test(document.querySelector("#health").innerText)`)
	f.must(f.Continue("c"))
	p.await("it is live again", isLive+` && document.querySelector("h1").innerText === "All 3 members are up; locks keep working even if one fails"`)
	f.must(f.Stop("b"))
	took := p.await("b is paused, and counts as down", `document.querySelector("g[data-member=b]").dataset.state === "down"`)
	t.Logf("member b is paused: shown after %v", took.Round(time.Millisecond))
	if !p.is(isLive) {
		stall.Timing(t).Error("the page does not count as live while a member is paused")
	}
	f.must(f.Continue("b"))
}

func testKilled(t testing.TB, p *tab, f *agents) {
	t.Helper()
	p.await("all are up", `document.querySelectorAll("g[data-state=up]").length === 3`)
	for _, name := range []string{"b", "a"} {
		shows := func(state string) string {
			return fmt.Sprintf(`document.querySelector("g[data-member=%s]")?.dataset.state === %q`, name, state)
		}
		p.await(name+" is up", shows("up"))
		f.must(f.Kill(name))
		within(t, p, name+" is killed", shows("down"))
		p.shows("#events", name+" is down")
	}
	p.shows("#lock-why", "nightly cannot be acquired: a, b are missing; it is enough if ")
	p.shows("h1", "This agent reaches no other member; no lock can be acquired here until a or b is up")
	p.await("the list says so, too", `document.querySelector("#locks tbody")?.innerText.includes("cannot be acquired") || document.querySelector("#locks").hidden`)
	began := time.Now()
	f.must(f.Kill("c"))
	p.await("the page notices that its agent has stopped", `document.body.dataset.feed === "disconnected" && document.querySelector("h1").innerText === "This agent has stopped, or cannot be reached"`)
	if took := time.Since(began); took > promised {
		stall.Timing(t).Errorf("the page noticed the crash of its agent after %v, want %v at most", took, promised)
	}
	p.await("it says for how long", `/This data is [1-9]\d* s old/.test(document.querySelector("#health-more").innerText)`)
}

// With -update, TestScreenshot writes the pictures in docs. They show seven real agents, a holder,
// two waiters and a killed member.
func TestScreenshot(t *testing.T) {
	if !*update {
		t.Skip("go test -tags slow ./cmd/internal/ui -run TestScreenshot -update writes docs/ui.png and docs/ui-dark.png")
	}
	browser := startBrowser(t)
	var hosts []string
	for i := range 7 {
		hosts = append(hosts, fmt.Sprintf("h%d.example.net", i+1))
	}
	f := startAgents(t, hosts...)
	for i, name := range []string{"dns/example.com", "index/rebuild", "mail/queue-3"} {
		f.lock(hosts[i+1], name, "worker").held()
	}
	f.lock(hosts[2], "nightly", "backup.sh --all").held()
	for i, waiter := range []int{4, 5} {
		f.lock(hosts[waiter], "nightly", "backup.sh --all")
		time.Sleep(time.Duration(i+1) * time.Second) // The picture shows different waiting times.
	}
	f.lock(hosts[0], "report", "report.sh").held()
	f.must(f.Kill(hosts[6]))
	p := open(t, browser, "http://"+f.API(hosts[0])+"/ui#lock=nightly", wide, high)
	p.shows("h1", "7 members, 6 up; h7.example.net is down; locks keep working even if 2 more fail")
	p.await("two wait", `document.querySelectorAll("#waiters tbody tr").length === 2`)
	p.shows("#events", "h7.example.net is down")
	for scheme, file := range map[string]string{"light": "ui.png", "dark": "ui-dark.png"} {
		p.scheme(scheme)
		p.picture("../../../docs/"+file, 200<<10)
	}
}
