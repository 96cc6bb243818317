//go:build slow

package ui_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/status"
)

// This file checks that the page says what it knows, and what it could not read.

// Jobs that could not be read may have failed. A cluster without state directories has none.
func testUnreadJobs(t testing.TB, browser chromium) {
	for _, code := range []status.Code{status.CodeOverloaded, status.CodeNoQuorum, status.CodeClocksDisagree} {
		node := cluster(3)
		node.failJobs(code.Errorf("a test"))
		p := open(t, browser, serve(t, node, "")+"#lock=report", wide, high)
		p.await("it has an opinion", `/^[✓⚠]/.test(document.title)`)
		if !p.is(`document.title.startsWith("⚠ Warning")`) {
			t.Errorf("%s: the title is %s", code, p.text("document.title"))
		}
		for _, part := range []string{"h1", "#jobs-note", "#lock-note"} {
			p.shows(part, "jobs could not be read")
		}
		p.lacks("Nobody waits")
		node.failJobs(nil)
		p.shows("h1", "the job report has failed")
		p.shows("#runs", "exit status 1")
		p.lacks("could not be read")
	}
	node := cluster(3)
	node.failJobs(status.CodeNoStorage.Errorf("a test"))
	p := open(t, browser, serve(t, node, ""), wide, high)
	p.await("there are no jobs", `document.title.startsWith("✓ Healthy") && document.querySelector("#jobs-part").hidden`)
	node.change(func(s *status.Cluster) { s.NoQuorum, s.Available = true, false })
	p = open(t, browser, serve(t, node, ""), wide, high)
	p.shows("#jobs-note", "The jobs could not be read")
}

// A lock may have been used although the page has no record of it.
func testNoRecord(t testing.TB, browser chromium) {
	for role, why := range map[string]string{"member": "leases of 2 seconds or more", "client": "a client keeps no record"} {
		node := cluster(3)
		node.change(func(s *status.Cluster) { s.Membership.Role = role })
		p := open(t, browser, serve(t, node, "")+"#lock=index", wide, high)
		p.shows("#events", "index acquired")
		p.shows("#lock-note", why)
		p.shows("#waiters-note", "Nobody waits for it")
	}
}

// Neither a search nor a click makes old data look current.
func testSilentAgent(t testing.TB, browser chromium) {
	node := cluster(3)
	node.manyLocks(20)
	p := open(t, browser, serve(t, node, "")+"#lock=nightly", wide, high)
	p.find("zzz")
	p.shows("#locks-note", "No lock in use has “zzz”")
	p.do(chromedp.Click("#unchoose"))
	p.shows("#timeline-note", "matches the search")
	p.text(`(window.fetch = () => new Promise(() => {}), document.querySelector("#filter").value = "", 0)`)
	p.await("the agent is silent", `document.title.startsWith("? No answer")`)
	p.text(`(window.titles = "", new MutationObserver(() => titles += document.title).observe(document.head, {childList: true, subtree: true}))`)
	p.text(`location.hash = "#lock=nightly"`)
	p.await("it has given up", `document.body.dataset.feed === "disconnected"`)
	p.lacks("Nobody holds")
	if titles := p.text("titles"); strings.Contains(titles, "Healthy") || strings.Contains(titles, "Warning") {
		t.Errorf("the titles were %s", titles)
	}
}

// The details say what "dmutex locks NAME" says.
func testDetailsOmitNothing(t testing.TB, browser chromium) {
	node := cluster(3)
	miss := status.JobRun{Host: "n2", State: status.JobFailed, Detail: "no such program", Began: time.Now()}
	node.setJobs(status.Job{Name: "missed", State: status.JobFailed, Miss: miss},
		status.Job{Name: "paused", State: status.JobPaused, Pause: status.JobPause{Since: time.Now()}},
		status.Job{Name: "late", State: status.JobOverdue, Runs: node.jobs[0].Runs})
	node.change(func(s *status.Cluster) { s.Locks[0].Missing = []string{"n3"} })
	p := open(t, browser, serve(t, node, "")+"#lock="+node.shows.Locks[0].Name, wide, high)
	p.shows("#waiters-note", "Any waiters on n3 are unknown")
	p.lacks("Nobody waits")
	for name, want := range map[string]string{"missed": "not started: no such program", "paused": "until it is resumed", "late": "is overdue"} {
		p.do(chromedp.Click("#jobs tr[data-key=" + name + "] a"))
		p.shows("#lock-note", want)
	}
	p.shows("#jobs tr[data-key=paused]", "when resumed")
}

// The page lists waiters in the order of their service, and says of jobs what "dmutex jobs" says.
func TestWaitersAndJobsOfAgents(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		f := fleet.StartForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, Sockets: true})
		startLock(t, f, "a", "hangs", "--once", "1s", "--", "sh", "-c", "echo held; cat").held()
		for _, host := range []string{"a", "b"} { // The first fails, and the second waits for the retry.
			job := startLock(t, f, host, "report", "--once", "ever", "--retry-delay", "1h", "--", "false")
			if host == "a" {
				<-job.Done()
			}
		}
		lock(t, f, "a", "queue", "A").held()
		p := open(t, startBrowser(t), f.Page("c")+"#lock=queue", wide, high)
		for label, agent := range strings.Split("bca", "") {
			lock(t, f, agent, "queue", fmt.Sprint("waiter ", label))
			p.shows("#waiters", fmt.Sprint("waiter ", label))
		}
		if order := p.text(`document.querySelector("#waiters").innerText.match(/(?<=waiter )\d/g)`); order != "0,1,2" {
			t.Errorf("the waiters have the order %s", order)
		}
		p.shows("#jobs tr[data-key=hangs]", "still running")
		p.shows("h1", "the job hangs is overdue and still running")
		p.shows("#jobs tr[data-key=report]", `see "dmutex jobs" for the reason; waiting for the next attempt: `)
		p.do(chromedp.Click("#jobs tr[data-key=report] a"))
		p.shows("#waiters-note", "Waiting for the next attempt: ")
		p.shows("#runs", `failed; see "dmutex jobs" for the reason`)
	})
}

// brokenWords lists the ordinary words that take two lines, and the tables that are cut off.
const brokenWords = `(() => {
	const found = [...document.querySelectorAll("section, .scroll:has(table)")].filter((e) => e.scrollWidth > e.clientWidth + 1).map((e) => e.id || e.ariaLabel);
	for (const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT); texts.nextNode(); ) {
		for (const word of texts.currentNode.data.matchAll(/(?<![^\s./])[a-z]{2,12}(?=[:;,]?([\s./]|$))/gi)) {
			const range = new Range();
			range.setStart(texts.currentNode, word.index);
			range.setEnd(texts.currentNode, word.index + word[0].length);
			if (new Set([...range.getClientRects()].map((r) => r.top)).size > 1) found.push(word[0]);
		}
	}
	return found;
})()`

func testWholeWords(t testing.TB, browser chromium) {
	node := withTimeline(eventfulHour()...)
	const host, detail = "frankfurt-worker-03.example.com", "exit status 1: /usr/local/bin/backup-everything.sh: connection refused"
	began := time.Now().Add(-185 * time.Minute)
	var runs []status.JobRun
	for _, state := range []status.JobState{status.JobFailed, status.JobSucceeded, status.JobUnconfirmed, status.JobUnknown} {
		runs = append(runs, status.JobRun{Host: host, Attempt: 2, State: state, Detail: detail, Began: began, Took: 599 * second})
	}
	var all []status.Job
	for i, name := range []string{"nightly", "certificates", "production/europe/billing/monthly-invoices", "x"} {
		all = append(all, status.Job{Name: name, State: runs[i].State, Attempts: 3, Due: began.Add(24 * time.Hour), Runs: runs[i:]})
	}
	node.setJobs(all...)
	node.change(func(s *status.Cluster) {
		s.Locks = cluster(3).shows.Locks
		s.Locks = append(s.Locks, status.Lock{
			Name: "production/payments/ledger_schema_migration", Available: true, Waiting: 2,
			Holders: []status.Holder{{Host: "ip-10-120-33-214.eu-central-1.compute.internal", Node: "n2", Label: "deploy.sh", Holds: true}},
			Waiters: []status.Waiter{{Host: "buildserver02.frankfurt.example.net"}, {Host: "buildserver03.frankfurt.example.net"}},
		})
		s.Locks[1].Waiters[0].Host, s.Locks[1].Waiters[0].Label = host, detail
	})
	url := serve(t, node, "") + "#lock=nightly"
	for _, width := range []int64{phoneWide, 480, 705, 1024, 1200, wide} {
		p := open(t, browser, url, width, high)
		p.unfold()
		p.shows("#runs", "unconfirmed")
		p.shows("#jobs", "certificates")
		if broken := p.text(brokenWords); broken != "" {
			t.Errorf("at %d pixels, these are broken or cut off: %s", width, broken)
		}
		p.screenshotAs(fmt.Sprint("jobs-", width))
	}
}
