//go:build slow

package ui_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/transport/x/async"
)

// This file tests the page with hundreds of locks and jobs.

func isOnScreen(selector string) string {
	return fmt.Sprintf(`(({top, bottom, height}) => height > 0 && top >= 0 && bottom <= innerHeight + 1)(document.querySelector(%s).getBoundingClientRect())`, quote(selector))
}

// find replaces the text of the search field.
func (p *tab) find(text string) {
	p.t.Helper()
	p.await("the search is shown", `!document.querySelector("#search").hidden`)
	p.text(`document.querySelector("#filter").value = ""`)
	p.do(chromedp.SendKeys("#filter", text))
}

// The members record only some of many leases that begin together. The timeline still agrees with "dmutex locks".
func TestPageOfManyLocks(t *testing.T) {
	stall.Try(t, func(t testing.TB) {
		browser := startBrowser(t)
		f := fleet.StartForTest(t, fleet.Config{Members: []string{"a", "b", "c"}, Sockets: true})
		locks, err := dmutex.Connect(dmutex.Remote{Addr: f.API("a")})
		must(t, err)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		defer locks.Close(ended) // It would otherwise wait for the leases.
		hold := func(name string, options ...dmutex.Option) {
			_, err := locks.Mutex(name, options...).Lock(t.Context())
			must(t, err)
		}
		hold("tables/orders", dmutex.WithShared())
		hold("tables/orders", dmutex.WithShared())
		for i := range 299 {
			hold(fmt.Sprintf("production/europe/customer-%03d", i))
		}
		runJob(t, f, "b", "reports/daily", "daily", "sleep 15; exit 1") // Meanwhile, the members report their omissions.
		for _, width := range []int64{wide, phoneWide} {
			p := open(t, browser, f.Page("c"), width, high)
			p.shows("#locks-note", "200 more locks are not shown")
			p.shows("#timeline-note", "291 more locks are not shown")
			p.await("each held lock has one bar", `[...document.querySelectorAll('#lanes [data-key*=customer] .track')].filter((e) => /^held by [^;]*, so far$/.test(e.ariaLabel)).length === 9`)
			p.screenshotAs(fmt.Sprint("many-", width))
			for _, name := range []string{"customer-005", "customer-150", "customer-298"} {
				p.find(name)
				p.laneMatches("lock production/europe/"+name, `^held by [^;]* for \d\ds, so far$`)
			}
			p.find("orders" + kb.Enter)
			p.laneMatches("lock tables/orders", `^held by [^;]*so far; held by [^;]*so far$`)
			p.await("both readers are in the history", `document.querySelectorAll("#leases tbody tr").length === 2`)
			p.screenshotAs(fmt.Sprint("readers-", width))
		}
	})
}

// Names that differ only at their ends have different labels. A click shows the lock with its history.
func testLongNames(t testing.TB, browser chromium) {
	const stem = "production/europe-west/billing/monthly-invoices/customer-"
	var spans []wire.Span
	for i := range 10 {
		spans = append(spans, lease(fmt.Sprint(stem, i), "n2", 50*minute, 40*minute, "expired"), lease(fmt.Sprint(stem, i), "n3", 30*minute, 0, ""))
	}
	spans[6].Detail = "n2 stopped answering"
	node := withTimeline(spans...)
	node.manyLocks(300)
	url := serve(t, node, "")
	for _, width := range []int64{wide, phoneWide} {
		p := open(t, browser, url, width, phoneHigh)
		p.await("ten whole labels", `new Set([...document.querySelectorAll("#lanes .name")].filter((e) => e.scrollWidth <= e.clientWidth + 1).map((e) => e.innerText)).size === 10`)
		p.do(chromedp.Click(`#locks tr[data-key="zone/0003"] a`))
		p.await("the details are on the screen", isOnScreen("#holder"))
		p.do(chromedp.Click(`#lanes [data-key$="-3"] a`))
		p.shows("#lock-title", stem+"3")
		p.await("the history is on the screen", isOnScreen("#leases"))
		p.await("its leases", `/n3\s+held\s+30m ago\s+30m\s+n2\s+expired: n2 stopped answering\s+50m ago\s+10m$/.test(document.querySelector("#leases").innerText)`)
	}
}

// Enter opens the best match among the locks, the jobs and the timeline, whatever the case of the letters.
func testSearch(t testing.TB, browser chromium) {
	node := withTimeline(lease("old/import", "n1", 50*minute, 40*minute, "released"))
	node.manyLocks(300)
	node.change(func(s *status.Cluster) {
		for _, name := range []string{"zz/deploy-docs", "zzeta/deploy"} {
			s.Locks = append(s.Locks, status.Lock{Name: name, Available: true, Holders: []status.Holder{{Host: "n3", Node: "n3", Holds: true}}})
		}
	})
	p := open(t, browser, serve(t, node, ""), phoneWide, phoneHigh)
	for _, c := range []struct{ text, name, part, shown string }{
		{"deploy", "zzeta/deploy", "#holder", "n3"},
		{"repo", "report", "#runs", "failed: exit status 1"},
		{" Zeta ", "zzeta/deploy", "#holder", "n3"},
		{"IMPORT", "old/import", "#leases", "released"},
		{strings.Repeat("w", 80), strings.Repeat("w", 80), "#lock-note", "no record of an earlier lease"},
	} {
		p.find(c.text + kb.Enter)
		p.await(c.text+" opens "+c.name, `document.querySelector("#lock-title").innerText === `+quote(c.name))
		p.shows(c.part, c.shown)
		if !p.is(noSideways + ` && parseFloat(getComputedStyle(document.querySelector("#filter")).fontSize) >= 16`) {
			t.Errorf("after a search for %q, a phone scrolls sideways or zooms in", c.text)
		}
	}
	p.find("BACK")
	p.await("the search selects jobs too", `[...document.querySelectorAll("#jobs a")].map((a) => a.innerText).join() === "backup"`)
	p.shows("h1", "the job report has failed")
	p.shows("#locks-note", "1 job matches")
	p.text(`document.querySelector("#filter").select()`)
	p.keys(kb.Backspace)
	p.shows("#locks", "zone/0000")
	if !p.is(focused + `.id === "filter"`) {
		t.Error("the emptied search has lost the focus")
	}
}

// The agent queries only a few locks for pages. A further page shows its lock from the list of all.
func testManyTabs(t testing.TB, browser chromium) {
	node := cluster(3)
	node.change(func(s *status.Cluster) { s.Locks[1].Holders[0].Label = "夜間\u3000バックアップ" })
	url := serve(t, node, "")
	for i := range 12 {
		go func() {
			for async.Sleep(t.Context(), 10*time.Millisecond) {
				if response, err := http.Get(fmt.Sprint(strings.TrimSuffix(url, "ui"), "v1/cluster?cached&lock=", i)); err == nil {
					_ = response.Body.Close()
				}
			}
		}()
	}
	p := open(t, browser, url+"#lock=nightly", wide, high)
	p.shows("#holder", "夜間\u3000バックアップ")
	for began := time.Now(); time.Since(began) < 2*time.Second; time.Sleep(pollInterval) {
		if p.is(`document.body.dataset.feed === "disconnected"`) {
			t.Fatal("the page reports an error")
		}
	}
}

// The lease of the selected lock does not depend on the search, although the members have not recorded it.
func testSelectionOutsideTheSearch(t testing.TB, browser chromium) {
	node := cluster(3)
	node.manyLocks(300)
	p := open(t, browser, serve(t, node, "")+"#lock=nightly", wide, high)
	for search, listed := range map[string]string{"zone/0123": "zone/0123", "nothing": "No lock in use", "night": "nightly"} {
		p.find(search)
		p.shows("#locks-part", listed)
		p.await("the list follows the search", `document.querySelectorAll("#locks tbody tr").length <= 1`)
		p.shows("#leases", "held")
		p.laneMatches("lock nightly", `^held by n1 [^;]*, so far$`)
	}
}

// The focus goes to the details of a lock, and returns to the place from which the user has opened them.
func testFocusFollows(t testing.TB, browser chromium) {
	node := cluster(3)
	node.manyLocks(100)
	p := open(t, browser, serve(t, node, ""), wide, high)
	p.shows("#jobs", "report")
	openFrom := func(opener string) {
		t.Helper()
		p.text(fmt.Sprintf(`document.querySelector(%s).focus()`, quote(opener)))
		p.keys(kb.Enter)
		p.await("the details have the focus", focused+`.id === "lock-title" && `+isOnScreen("#lock-title"))
	}
	returnsTo := func(opener string) {
		t.Helper()
		p.await("the focus is back at "+opener, fmt.Sprintf(`document.querySelector("#lock-part").hidden && %s.matches(%s) && %s`,
			focused, quote(opener), isOnScreen(opener)))
	}
	const row = `#locks tr[data-key="zone/0050"] a`
	for _, opener := range []string{row, "#jobs a", `#lanes [data-key="lock nightly"] a`} {
		for _, closing := range [][]string{{kb.Escape}, {kb.Tab, kb.Enter}} {
			openFrom(opener)
			p.keys(closing...)
			returnsTo(opener)
		}
	}
	openFrom(row)
	node.change(func(s *status.Cluster) { s.Locks = s.Locks[:20] })
	p.await("the row is gone", fmt.Sprintf(`!document.querySelector(%s)`, quote(row)))
	p.keys(kb.Escape)
	returnsTo("#locks-title")
	p.find("night")
	openFrom("#filter")
	p.keys(kb.Escape)
	returnsTo("#filter")
}

// The focus keeps its place while rows move or disappear.
func testFocusOutlastsChanges(t testing.TB, browser chromium) {
	node := cluster(3)
	node.manyLocks(10)
	for i := range 9 {
		node.happened(wire.HistoryEntry{Summary: fmt.Sprint("event ", i)})
	}
	p := open(t, browser, serve(t, node, "")+"#lock=nightly", wide, high)
	p.await("the details of the address have the focus", focused+`.id === "lock-title"`)
	p.text(`document.querySelector('#locks tr[data-key="zone/0005"] a').focus()`)
	node.change(func(s *status.Cluster) { slices.Reverse(s.Locks) })
	p.shows("#locks tbody tr:first-child", "zone/0009")
	p.await("the lock has kept the focus", focused+`.innerText === "zone/0005"`)
	node.change(func(s *status.Cluster) { s.Locks = slices.Delete(s.Locks, 4, 5) })
	p.await("the next lock has the focus", focused+`.innerText === "zone/0004"`)
	p.text(`document.querySelector("#more").focus()`)
	p.keys(kb.Enter)
	p.await("the events have the focus", `document.querySelector("#more").hidden && `+focused+`.matches("#events summary")`)
}
