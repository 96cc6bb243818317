//go:build slow

package ui_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// lease returns the span of a lease. It is ongoing unless it has a reason.
func lease(lock, host string, began, ended status.Duration, reason string) wire.Span {
	return wire.Span{
		Kind: wire.SpanLease, Name: lock, Host: host, RequestID: fmt.Sprint(host, began),
		Began: began, Ended: ended, Reason: reason, Ongoing: reason == "",
	}
}

func unknown(began, ended status.Duration) wire.Span {
	return wire.Span{Kind: wire.SpanUnknown, Began: began, Ended: ended, Ongoing: ended == 0}
}

// withTimeline returns a node that has run for an hour, and at which no lock is in use.
func withTimeline(spans ...wire.Span) *fakeNode {
	node := cluster(3)
	node.change(func(s *status.Cluster) { s.Locks = nil })
	node.remembers(60*minute, spans...)
	return node
}

// laneMatches waits until the description of a lane for screen readers matches a pattern.
func (p *tab) laneMatches(key, pattern string) {
	p.t.Helper()
	p.await("the description of "+key, fmt.Sprintf(`new RegExp(%s).test(document.querySelector('#lanes [data-key="%s"] .track').ariaLabel)`, quote(pattern), key))
}

// laneShows waits until a lane shows exactly these elements. Each is given with its text or its
// class, and with the minutes ago at which it begins and ends on the screen.
func (p *tab) laneShows(key, selector, want string) {
	p.t.Helper()
	p.await(key+" shows "+want, fmt.Sprintf(`[...document.querySelectorAll('#lanes [data-key="%s"] :is(%s)')].map((e) => {
		const [box, track] = [e, e.closest(".track")].map((e) => e.getBoundingClientRect());
		const minutes = (x) => Math.abs(Math.round(60 * (track.right - x) / track.width));
		if (e.matches(".pin")) return e.classList[1] + " " + minutes(box.left + box.width / 2);
		return (e.innerText || e.classList[0]) + " " + minutes(box.left) + "-" + minutes(box.right);
	}).join(", ") === %s`, key, selector, quote(want)))
}

// eventfulHour returns spans of every kind.
func eventfulHour() []wire.Span {
	failed, succeeded := lease("backup", "n2", 40*minute, 35*minute, "released"), lease("backup", "n3", 20*minute, 20*minute-5*second, "released")
	failed.Job, succeeded.Job = status.JobFailed, status.JobSucceeded
	return []wire.Span{
		unknown(60*minute, 55*minute), failed, succeeded,
		lease("leader", "n2", 30*minute, 10*minute, "released"),
		lease("leader", "n1", 50*minute, 29*minute, "expired"), // The agent has noticed the expiry late.
		lease("leader", "n1", 10*minute, 0, ""),
		lease("lonely", "n3", 45*minute, 40*minute, "forced"),
		lease("lonely", "n1", 20*minute, 15*minute, "released"),
		{Kind: wire.SpanOutage, Name: "n3", Began: 31 * minute, Ended: 25 * minute},
	}
}

// Each bar has its holder's name and color. Only a lost lease with a successor is a failover.
func testLanes(t testing.TB, browser chromium) {
	p := open(t, browser, serve(t, withTimeline(eventfulHour()...), ""), wide, high)
	p.laneShows("lock leader", ".bar, .pin", "n1 50-30, n2 30-10, n1 10-0, failover 30")
	p.laneShows("lock lonely", ".bar, .pin", "n3 45-40, n1 20-15, lost 40")
	p.laneShows("lock backup", ".bar, .pin", "n2 40-35, n3 20-20, failed 35, succeeded 20")
	p.laneShows("member n3", ".bar, .unknown", "unknown 60-55, down 31-25")
	p.laneMatches("lock leader", `failover from n1 \(expired\) to n2, 30m ago$`)
	p.await("one color for each holder", `new Set([...document.querySelectorAll(".lane:not(.member) .bar")].map((e) => e.innerText + getComputedStyle(e).backgroundColor)).size === 3 &&
		new Set([...document.querySelectorAll(".lane:not(.member) .bar")].map((e) => getComputedStyle(e).backgroundColor)).size === 3`)
	p.shows("#timeline h2", "Last hour")
}

// The timeline claims nothing about a time that the agent has not observed.
func testUnknown(t testing.TB, browser chromium) {
	node := withTimeline(unknown(60*minute, 50*minute), unknown(30*minute+5*second, 30*minute), unknown(10*minute, 0),
		lease("held", "n2", 20*minute, 0, ""),
		lease("late", "n2", 15*minute, 2*minute, "released"), // The agent has read the release late.
		lease("far", "n2", 45*minute, 40*minute, wire.SpanUnobserved), lease("far", "n3", 35*minute, 33*minute, "released"),
		lease("gap", "n2", 40*minute, 30*minute+10*second, "expired"), lease("gap", "n3", 30*minute, 25*minute, "released"))
	url, stop := serveUntil(t, node, "")
	p := open(t, browser, url, wide, high)
	p.laneShows("lock held", ".bar", "n2 20-10")
	p.laneShows("lock late", ".bar, .unknown", "unknown 60-50, unknown 30-30, unknown 10-0, n2 15-10")
	p.laneShows("lock far", ".unknown", "unknown 60-50, unknown 30-30, unknown 10-0, unknown 40-35")
	p.laneShows("lock gap", ".pin", "lost 30")
	node.change(func(s *status.Cluster) { // A holder confirms that its lease has lasted.
		caller := status.Caller{Host: "n2", Node: "n2", Since: 20 * minute, RequestID: node.spans[3].RequestID}
		s.Locks = []status.Lock{
			{Name: "held", Holders: []status.Holder{{Caller: caller, Holds: true}}},
			{Name: "first in line", Holders: []status.Holder{{Caller: caller}}},
		}
	})
	p.laneShows("lock held", ".bar", "n2 20-0")
	p.await("no lane for a caller that may not hold its lock", `!document.querySelector("#lanes").innerText.includes("first in line")`)
	stop()
	p.laneMatches("lock held", `^held by n2 for 20m, last seen \d+s ago$`)
}

// Simultaneous readers and slots take a limited number of rows.
func testRows(t testing.TB, browser chromium) {
	var spans []wire.Span
	for i := range status.Duration(5) {
		reader := lease("table", "n1", (50-i)*minute, 0, "")
		reader.Shared = true
		spans = append(spans, reader)
	}
	for i, s := range []wire.Span{lease("pool", "n1", 50*minute, 30*minute, "expired"), lease("pool", "n2", 40*minute, 0, ""), lease("pool", "n3", 30*minute, 0, "")} {
		s.Slot = 1 + i%2
		spans = append(spans, s)
	}
	p := open(t, browser, serve(t, withTimeline(spans...), ""), wide, high)
	p.laneShows("lock table", ".bar", "n1 shared 50-0, n1 shared 49-0, n1 shared 48-0")
	p.shows(`#lanes [data-key="lock table"]`, "2 not shown")
	p.laneShows("lock pool", ".bar", "n1 slot 1 50-30, n2 slot 2 40-0, n3 slot 1 30-0")
	p.laneMatches("lock pool", `failover from n1 \(expired\) to n3`)
	p.await("five rows in all", `new Set([...document.querySelectorAll(".bar")].map((e) => e.getBoundingClientRect().top)).size === 5`)
}

// Leases that are too short for their labels are counted. A failure among them keeps its mark, and
// so does the success that follows it.
func testSeries(t testing.TB, browser chromium) {
	spans := []wire.Span{lease("cron", "n3", 5*minute, 5*minute-10*second, "released")}
	for i := range status.Duration(31) {
		run := lease("cron", fmt.Sprint("n", 1+int(i)%2), (50-i)*minute, (50-i)*minute-10*second, "released")
		run.Job = status.JobSucceeded
		spans = append(spans, run)
	}
	spans[21].Job = status.JobFailed
	p := open(t, browser, serve(t, withTimeline(spans...), ""), wide, high)
	p.laneShows("lock cron", ".bar, .pin", "31 leases on 2 hosts 50-20, n3 5-5, failed 30, succeeded 29, succeeded 20")
}

// The number of lanes is limited. Locks with a problem have priority, and the search finds the
// others.
func testManyLanes(t testing.TB, browser chromium) {
	spans := []wire.Span{lease("old", "n1", 50*minute, 40*minute, "expired")}
	for i := range 300 {
		spans = append(spans, lease(fmt.Sprintf("lock%03d", i), "n1", minute, 0, ""),
			wire.Span{Kind: wire.SpanOutage, Name: fmt.Sprint("m", i%7), Began: status.Duration(i+1) * second, Ended: status.Duration(i) * second})
	}
	p := open(t, browser, serve(t, withTimeline(spans...), ""), wide, high)
	p.shows("#timeline-note", "291 more locks are not shown; search for part of a name. The outages of 2 more members are not shown")
	p.await("15 lanes", `document.querySelectorAll(".lane").length === 15`)
	p.shows("#lanes", "old")
	p.do(chromedp.SendKeys("#filter", "k299"))
	p.shows("#lanes", "lock299")
}

// A run has one mark, whether its result is in a lease, in the job's record, or in both.
func testJobMarks(t testing.TB, browser chromium) {
	const head = 29 * time.Second // The runs age during the test, and must round to the same minute.
	node := withTimeline()
	node.jobs = jobs(30*time.Minute - head)
	earlier := status.JobRun{Host: "n1", State: status.JobSucceeded, Began: time.Now().Add(head - 50*time.Minute)}
	node.jobs[1].Runs = append(node.jobs[1].Runs, earlier)
	p := open(t, browser, serve(t, node, ""), wide, high)
	p.laneShows("lock report", ".pin", "succeeded 50, failed 30")
	// A lease on host a lasts from -9000 to -5000. The runs of the record are most recent first.
	const marks = `import(new URL("ui/lanes.js", location.href)).then(({arrange}) => arrange({filter: "", cluster: {locks: []},
		history: {age: 0, uptime_ms: 0, current: true, spans: [{kind: "lease", name: "x", host: "a", began_ms: 9000, ended_ms: 5000, %s}]},
		runs: [%s].map(([state, to]) => ({name: "x", host: "a", state, to}))}).locks[0].marks.map((mark) => mark.kind + " " + -mark.at))`
	const failed, forced = `reason: "released", job: "failed"`, `reason: "forced"`
	for _, test := range []struct{ lease, runs, want string }{
		{failed, `["failed", -5300], ["failed", -20000]`, "failed 20000,failed 5000"},
		{failed, `["failed", -4500], ["failed", -5300]`, "failed 5000,failed 4500"},
		{failed, `["succeeded", -5100], ["failed", -5300]`, "failed 5000,succeeded 5000"},
		{forced, `["succeeded", -4000], ["unknown", -8900]`, "lost 5000,succeeded 4000"},
		{forced, `["unknown", -4000], ["unknown", -8900]`, "lost 5000,lost 4000"},
	} {
		if got := p.text(fmt.Sprintf(marks, test.lease, test.runs)); got != test.want {
			t.Errorf("%s, and the runs %s: got the marks %q, want %q", test.lease, test.runs, got, test.want)
		}
	}
}

// pinsAre waits until the marks of a lane have these kinds from left to right. No mark may cover
// another, or lie outside the lane.
func (p *tab) pinsAre(key, want string) {
	p.t.Helper()
	p.await(key+" has the marks "+want, fmt.Sprintf(`[...document.querySelectorAll('#lanes [data-key="%s"] .pin')].map((e, i, all) => {
		const [box, track, before] = [e, e.closest(".track"), all[i - 1]].map((e) => e?.getBoundingClientRect());
		const isVisible = box.left >= (before?.right ?? track.left - box.width) && box.left <= track.right;
		return isVisible ? e.classList[1] : "hidden";
	}).join(" ") === %s`, key, quote(want)))
}

// Results that follow each other within seconds are all visible, and the latest one comes last.
// That holds at both ends of a lane, on a phone, and whether a result is in a lease or in a job's
// record.
func testCloseMarks(t testing.TB, browser chromium) {
	const failed, succeeded = status.JobFailed, status.JobSucceeded
	node := withTimeline()
	node.jobs = nil
	record := func(name string, age, step time.Duration, states ...status.JobState) {
		job := status.Job{Name: name, State: states[len(states)-1]}
		for i, state := range states {
			run := status.JobRun{Host: fmt.Sprint("n", 1+i%3), State: state, Began: time.Now().Add(time.Duration(i)*step - age)}
			job.Runs = slices.Insert(job.Runs, 0, run)
		}
		node.jobs = append(node.jobs, job)
	}
	leases := func(name string, states ...status.JobState) {
		for i, state := range states {
			began := 30*minute - status.Duration(i)*4*second
			span := lease(name, fmt.Sprint("n", 1+i%3), began, began-3*second, "released")
			span.Job = state
			node.spans = append(node.spans, span)
		}
	}
	record("just now", 2*time.Second, time.Second, failed, succeeded)
	record("long ago", 58*time.Minute, time.Second, status.JobUnknown, failed, succeeded)
	record("relapse", 30*time.Minute, time.Second, failed, succeeded, failed)
	record("slow clock", 30*time.Minute, -time.Second, failed, succeeded)
	leases("series", failed, failed, failed, succeeded)
	leases("skipped", failed, "", "", succeeded, "")
	url := serve(t, node, "")
	for _, width := range []int64{wide, phoneWide} {
		p := open(t, browser, url, width, high)
		for _, name := range []string{"just now", "slow clock", "series", "skipped"} {
			p.pinsAre("lock "+name, "failed succeeded")
		}
		p.pinsAre("lock long ago", "lost failed succeeded")
		p.pinsAre("lock relapse", "succeeded failed")
	}
}

// A page that stays open keeps nothing of the past, and follows a restart of its agent.
func testDays(t testing.TB, browser chromium) {
	node := withTimeline(eventfulHour()...)
	p := open(t, browser, serve(t, node, ""), wide, high)
	p.laneShows("lock leader", ".pin", "failover 30")
	const color = `document.querySelector('#lanes [data-key="lock leader"] .bar:nth-child(%d)').dataset.color`
	before := p.text(fmt.Sprintf(color, 2))
	node.remembers(20*second, unknown(60*minute, 15*second), lease("leader", "n2", 72*60*minute, 0, ""))
	p.shows("#timeline h2", "Last minute")
	p.laneShows("lock leader", ".bar, .pin", "n2 60-0")
	p.await("one lane and one holder are left", `document.querySelectorAll(".lane, #hosts li").length === 2`)
	if after := p.text(fmt.Sprintf(color, 1)); after != before {
		t.Errorf("the color of n2 has changed from %s to %s", before, after)
	}
	node.remembers(72*60*minute, lease("leader", "n3", 72*60*minute, 0, ""))
	p.text(`(() => { const now = performance.now.bind(performance); performance.now = () => now() + 3 * 86400e3; })()`)
	p.laneMatches("lock leader", `^held by n3 for 3d, so far$`)
	p.shows("#timeline h2", "Last hour")
}

// healthState is a state of a cluster of three, with the beginning of its title.
type healthState struct {
	title string
	enter func(s *status.Cluster)
}

// healthStates returns states that follow each other.
func healthStates() []healthState {
	return []healthState{
		{"✓ Healthy", func(*status.Cluster) {}},
		{"⚠ 1 member down", func(s *status.Cluster) { s.Members[2].State = status.StateDown }},
		{"✕ No quorum", func(s *status.Cluster) { s.Members[1].State, s.Available, s.NoQuorum = status.StateDown, false, true }},
	}
}

// The title shows the health, also while the tab is in the background.
func testTitle(t testing.TB, browser chromium) {
	node := cluster(3)
	node.setJobs()
	url, stop := serveUntil(t, node, "")
	p := open(t, browser, url, wide, high)
	p.hide()
	for _, state := range healthStates() {
		node.change(state.enter)
		p.await(state.title, "document.title === "+quote(state.title+" · n1 · dmutex"))
	}
	stop()
	p.await("no answer", `document.title === "? No answer · n1 · dmutex"`)
}

// axe-core finds no violation in a full timeline, whatever the health.
func testAccessibleStates(t testing.TB, browser chromium) {
	source := axe(t)
	node := withTimeline(eventfulHour()...)
	node.setJobs(node.jobs[0])
	p := open(t, browser, serve(t, node, ""), wide, high)
	p.laneShows("lock leader", ".pin", "failover 30")
	for _, state := range healthStates() {
		node.change(state.enter)
		p.await(state.title, "document.title.startsWith("+quote(state.title)+")")
		for _, scheme := range []string{"light", "dark"} {
			p.scheme(scheme)
			p.wantAccessible(source, state.title+", "+scheme)
		}
	}
}
