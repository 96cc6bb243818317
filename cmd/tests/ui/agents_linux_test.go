//go:build slow

package ui_test

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// promised is how long the page may take to show what has happened.
const promised = 2 * time.Second

var update = flag.Bool("update", false, "write the picture of the status page in docs")

func TestMain(m *testing.M) {
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(cli.Main())
	}
	os.Exit(m.Run())
}

// must fails the test if err is not nil.
func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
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
func lock(t testing.TB, f *fleet.Fleet, agent, name, label string) *holder {
	t.Helper()
	return startLock(t, f, agent, name, "--label", label, "--", "sh", "-c", "echo held; cat")
}

// runJob runs a script as a job, also just after a failure, and waits until it has ended.
func runJob(t testing.TB, f *fleet.Fleet, agent, name, period, script string) {
	t.Helper()
	<-startLock(t, f, agent, name, "--once", period, "--retry-delay", "0", "--label", name+".sh", "--", "sh", "-c", script).Done()
}

// startLock starts "dmutex lock".
func startLock(t testing.TB, f *fleet.Fleet, agent string, args ...string) *holder {
	t.Helper()
	cmd := f.Command(append([]string{"lock", "--api", f.API(agent)}, args...)...)
	if *update { // The picture shows the agent's name as the caller's host. That needs root.
		cmd.Args = append([]string{"sh", "-c", `exec unshare --uts sh -c 'hostname "$0"; exec "$@"' "$@"`, "sh", agent, cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
	}
	lines, stdout, err := os.Pipe() // Its buffer lets the command exit even if nobody reads.
	must(t, err)
	defer stdout.Close()
	cmd.Stdout = stdout
	stdin, err := cmd.StdinPipe()
	must(t, err)
	p, err := f.Run(cmd)
	must(t, err)
	t.Cleanup(func() { _, _ = p.Kill(), lines.Close() })
	return &holder{Process: p, t: t, stdin: stdin, lines: bufio.NewReader(lines)}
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
		f := fleet.StartForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, Sockets: true})
		p := open(t, browser, f.Page("c")+"#lock=nightly", wide, high)
		p.await("it is live", isLive)
		p.text(`location.hash = "#lock=a%07name"`)
		p.shows("#lock-why", "has the control or invisible character U+0007: remove it")
		p.text(`location.hash = "#lock=nightly"`)
		p.shows("#holder", "nobody")
		first := lock(t, f, "a", "nightly", "the first")
		first.held()
		second := lock(t, f, "b", "nightly", "the second")
		p.shows("#holder", "the first")
		p.shows("#waiters", "the second")
		p.shows("#locks", "nightly")
		_ = first.stdin.Close()
		second.held()
		lock(t, f, "a", "nightly", "the first")
		within(t, p, "the holder changes", `/the second[^]*Agent\s+b\s/.test(document.querySelector("#holder").innerText)`)
		testFrozen(t, p, f)
		testKilled(t, p, f)
	})
}

func testFrozen(t testing.TB, p *tab, f *fleet.Fleet) {
	t.Helper()
	p.await("it is live", isLive)
	must(t, f.Stop("c"))
	within(t, p, "the page's agent is paused",
		`document.body.dataset.feed === "stale" && /^This agent does not answer\s+This data is \d+s old/.test(document.querySelector("#health").innerText)`)
	must(t, f.Continue("c"))
	p.await("it is live again", isLive+` && document.querySelector("h1").innerText === "All 3 members are up; locks keep working even if one fails"`)
	must(t, f.Stop("b"))
	took := p.await("b is paused, and counts as down", `document.querySelector("g[data-member=b]").dataset.state === "down"`)
	t.Logf("member b is paused: shown after %v", took.Round(time.Millisecond))
	if !p.is(isLive) {
		stall.Timing(t).Error("the page does not count as live while a member is paused")
	}
	must(t, f.Continue("b"))
}

func testKilled(t testing.TB, p *tab, f *fleet.Fleet) {
	t.Helper()
	p.await("all are up", `document.querySelectorAll("g[data-state=up]").length === 3`)
	for _, name := range []string{"b", "a"} {
		shows := func(state string) string {
			return fmt.Sprintf(`document.querySelector("g[data-member=%s]")?.dataset.state === %q`, name, state)
		}
		p.await(name+" is up", shows("up"))
		must(t, f.Kill(name))
		within(t, p, name+" is killed", shows("down"))
		p.shows("#events", name+" is down")
	}
	p.shows("#lock-why", "nightly cannot be acquired: a, b are missing; it is enough if ")
	p.shows("h1", "This agent reaches no other member; no lock can be acquired here until a or b is up")
	p.await("the list says so, too", `document.querySelector("#locks tbody")?.innerText.includes("cannot be acquired") || document.querySelector("#locks").hidden`)
	began := time.Now()
	must(t, f.Kill("c"))
	p.await("the page notices that its agent has stopped", `document.body.dataset.feed === "disconnected" && document.querySelector("h1").innerText === "This agent has stopped, or cannot be reached"`)
	if took := time.Since(began); took > promised {
		stall.Timing(t).Errorf("the page noticed the crash of its agent after %v, want %v at most", took, promised)
	}
	p.shows("#notices", `To do: check your connection to c, and run "dmutex status" there`)
	p.await("it says for how long", `/This data is [1-9]\d*s old/.test(document.querySelector("#health-more").innerText)`)
}

// The page shows when a job is due, warns of a failed job until it succeeds, and has the advice of
// "dmutex status".
func TestAdviceOfAgents(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		browser := startBrowser(t)
		f := fleet.StartForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, Sockets: true})
		<-startLock(t, f, "a", "report", "--once", "ever", "--retry-delay", "1h", "--try", "--", "false").Done()
		p := open(t, browser, f.Page("c"), wide, high)
		p.shows(`#health[data-health="warning"] h1`, "the job report has failed")
		p.shows("#jobs td:last-child", "in 59m")
		runJob(t, f, "b", "report", "ever", "true")
		p.shows(`#health[data-health="passing"] h1`, "All 3 members are up")
		p.shows("#jobs td:last-child", "never")

		must(t, f.Kill("b"))
		p.shows("#notices", "To do: start the member or repair the network on b")
		printed, err := f.On("c", "status").Output()
		must(t, err)
		lead, _, _ := strings.Cut(string(printed), "\n\n")
		if shown := p.text(`document.querySelector("#health").innerText`); !slices.Equal(strings.Fields(shown), strings.Fields(lead)) {
			stall.Timing(t).Errorf("the page shows\n%s\nbut dmutex status prints\n%s", shown, lead)
		}
	})
}

// The timeline of a real agent shows a failover, an outage, the results of long and short jobs on
// other hosts, readers and slots, and the loss of the quorum. The page is opened after the events.
func TestTimelineOfAgents(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		browser := startBrowser(t)
		f := fleet.StartForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, Sockets: true})
		lock(t, f, "a", "leader", "first").held()
		for range 2 {
			startLock(t, f, "b", "table", "--shared", "--label", "reader", "--", "sh", "-c", "echo held; cat").held()
			startLock(t, f, "b", "pool", "--limit", "2", "--label", "worker", "--", "sh", "-c", "echo held; cat").held()
		}
		next := lock(t, f, "b", "leader", "second")
		runJob(t, f, "b", "long", "ever", "sleep 3; exit 1")
		runJob(t, f, "b", "short", "ever", "exit 1")
		runJob(t, f, "a", "long", "ever", "sleep 3")
		runJob(t, f, "a", "short", "ever", "true")
		must(t, f.Kill("a"))
		next.held()
		p := open(t, browser, f.Page("c"), wide, high)
		p.laneMatches("lock leader", `^held by .*\(first\).*; held by .*\(second\) for \w+, so far; failover from \S+ \(expired\) to [^;]*$`)
		p.laneMatches("lock long", `^held by [^;]*; held by [^;]*; job failed on [^;]*; job succeeded on [^;]*$`)
		// On a busy machine, a short job may last long enough to have a bar.
		p.laneMatches("lock short", `^(held by [^;]*; )*job failed on [^;]*; job succeeded on [^;]*$`)
		p.pinsAre("lock long", "failed succeeded")
		p.pinsAre("lock short", "failed succeeded")
		p.laneMatches("lock table", `^held by \S+ \(shared[^;]*so far; held by \S+ \(shared[^;]*so far$`)
		p.laneMatches("lock pool", `^held by \S+ \(slot \d[^;]*so far; held by \S+ \(slot \d[^;]*so far$`)
		p.laneMatches("member a", `^down for \w+, so far$`)
		must(t, f.Start(t.Context(), "a"))
		p.laneMatches("member a", `^down for [^;]*, until [^;]*$`)
		must(t, f.Kill("a"))
		must(t, f.Kill("b"))
		p.laneMatches("lock leader", `\(second\) for [^;]*, last seen`)
		p.await("the present is unknown", `[...document.querySelectorAll("#lanes .member .unknown")].some((e) => parseFloat(e.style.left) + parseFloat(e.style.width) > 99.9)`)
		p.await("the title says why", `document.title === "✕ No quorum · c · dmutex"`)
	})
}

// A paused agent claims nothing about its pause: neither that a lease lasted, nor that the other
// members were down.
func TestTimelineOfAPausedAgent(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		browser := startBrowser(t)
		f := fleet.StartForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, Sockets: true})
		p := open(t, browser, f.Page("c"), wide, high)
		p.await("the agent observes", `[...document.querySelectorAll("#lanes .unknown")].every((e, _, all) =>
			parseFloat(e.style.left) + parseFloat(e.style.width) < 98) && document.querySelector("#lanes .unknown") !== null`)
		first := lock(t, f, "a", "x", "first")
		p.shows("#events", "x held by")
		must(t, f.Stop("c"))
		_ = first.stdin.Close()
		runJob(t, f, "b", "meanwhile", "ever", "sleep 12")
		must(t, f.Continue("c"))
		p.await("the agent reports the end", `/x(: lost contact| released| is no longer)/.test(document.querySelector("#events").innerText)`)
		p.laneMatches("lock x", `^held by \S+ \(first\) for \ds, last seen`)
		if p.is(`document.querySelector("#lanes .member") !== null`) {
			stall.Timing(t).Error("the timeline shows the outage of a member that was up")
		}
	})
}

// A client has no record of the holders, and an API token with a prefix may not read the record.
// The page shows the current holders, and says why it shows no more.
func TestTimelineWithoutARecord(t *testing.T) {
	const admin, limited = "a-token-of-a-test-0123456789", "read:team/:another-token-of-a-test-0123456789"
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte(admin+"\n"+limited+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	stall.Try(t, func(t testing.TB) {
		browser := startBrowser(t)
		f := fleet.StartForTest(t, fleet.Config{
			Members: []string{"a"}, Others: []string{"k"}, APIToken: admin,
			Flags: func(name string) []string {
				return []string{"--api-token-file", tokens, fmt.Sprint("--client=", name == "k")}
			},
		})
		must(t, f.Start(t.Context(), "k"))
		lock(t, f, "a", "secret", "hidden").held()
		lock(t, f, "a", "team/<b>x", "<img src=x>").held()
		for _, visit := range []struct{ agent, token, note string }{
			{"k", admin, "a client keeps no record"},
			{"a", limited, "this API token has a prefix"},
		} {
			p := open(t, browser, f.Page(visit.agent), wide, high)
			p.signIn(visit.token)
			p.laneMatches("lock team/<b>x", `^held by \S+ \(<img src=x>\) for \w+, so far$`)
			p.await("only the admin sees all locks", fmt.Sprintf(`document.body.innerHTML.includes("secret") === %v`, visit.token == admin))
			p.shows("#timeline-note", visit.note)
		}
	})
}

// With -update, TestScreenshot writes the picture in docs. It shows five real agents that are
// healthy again after one of them has crashed.
func TestScreenshot(t *testing.T) {
	if !*update {
		t.Skip("go test -C cmd/tests/ui -tags slow -run TestScreenshot -update writes docs/operating/ui.png")
	}
	browser := startBrowser(t)
	f := playTwoMinutes(t)
	p := open(t, browser, f.Page("paris"), wide, high)
	p.scheme("light")
	p.await("all is well", `document.title.includes("Healthy") && document.querySelector("#notices").hidden`)
	p.laneMatches("lock billing", "failover")
	p.laneMatches("lock backup", "job failed.*job succeeded")
	p.shows("#jobs", "report")
	p.picture("../../../docs/operating/ui.png", 200<<10)
}

// playTwoMinutes lets a cluster work for almost two minutes.
func playTwoMinutes(t testing.TB) *fleet.Fleet {
	t.Helper()
	hosts := strings.Fields("berlin dublin madrid oslo paris")
	f := fleet.StartForTest(t, fleet.Config{Members: hosts, Sockets: true})
	must(t, f.Shutdown(t.Context(), "paris"))
	must(t, f.Start(t.Context(), "paris"))
	began := time.Now()
	at := func(second time.Duration) { time.Sleep(time.Until(began.Add(second * time.Second))) }
	at(6)
	lock(t, f, "berlin", "billing", "billing-server").held()
	lock(t, f, "dublin", "billing", "billing-server")
	dns := lock(t, f, "oslo", "dns/example.com", "dmutex-failover")
	at(12)
	runJob(t, f, "madrid", "backup", "daily", "sleep 14; exit 1")
	at(30)
	startLock(t, f, "oslo", "backup", "--once", "daily", "--label", "backup.sh", "--", "sleep", "34")
	at(44)
	must(t, f.Kill("berlin"))
	at(52)
	runJob(t, f, "paris", "report", "daily", "sleep 14")
	must(t, f.Start(t.Context(), "berlin"))
	at(72)
	lock(t, f, "berlin", "billing", "billing-server")
	lock(t, f, "madrid", "dns/example.com", "dmutex-failover")
	at(76)
	_ = dns.stdin.Close()
	at(82)
	lock(t, f, "paris", "migrate", "migrate.sh").held()
	at(104)
	return f
}
