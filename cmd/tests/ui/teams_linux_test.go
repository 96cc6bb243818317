//go:build slow

package ui_test

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

const wantsToken = `!document.body.hidden && !document.querySelector("#login").hidden && document.activeElement.id === "token"`

func (p *tab) signIn(token string) {
	p.t.Helper()
	p.await("it wants the API token", wantsToken)
	p.do(chromedp.SendKeys("#token", token+kb.Enter))
}

// lacks checks that a text is nowhere in the page, not even in a hidden element, the title or the URL.
func (p *tab) lacks(text string) {
	p.t.Helper()
	if !p.is(fmt.Sprintf(`!(document.documentElement.outerHTML + location.href + document.querySelector("#filter").value).includes(%s)`, quote(text))) {
		p.t.Errorf("the page still has %q", text)
	}
}

// Nothing that one API token has shown remains after it was revoked, or after the user has signed out.
func TestPageForgetsAToken(t *testing.T) {
	const admin, reader, team = "a-token-of-a-test-0123456789", "read:*:a-reader-of-a-test-0123456789", "read:t%C3%A9am/:a-team-of-a-test-0123456789"
	tokens := filepath.Join(t.TempDir(), "tokens")
	stall.Try(t, func(t testing.TB) {
		must(t, os.WriteFile(tokens, []byte(admin+"\n"+reader+"\n"+team+"\n"), 0o600))
		f := fleet.StartForTest(t, fleet.Config{
			Members: []string{"a"}, APIToken: admin, Flags: func(string) []string { return []string{"--api-token-file", tokens} },
		})
		lock(t, f, "a", "payroll", "payroll.sh").held()
		lock(t, f, "a", "téam/mine", "mine").held()
		runJob(t, f, "a", "payroll-job", "ever", "false")
		p := open(t, startBrowser(t), f.Page("a")+"#lock=payroll", wide, high)
		p.signIn(reader)
		for _, part := range []string{"#events", "#lanes", "#jobs", "#holder", "h1"} {
			p.shows(part, "payroll")
		}
		p.do(chromedp.Click("#jobs a"))
		p.shows("#runs", "failed")
		must(t, os.WriteFile(tokens, []byte(admin+"\n"+team+"\n"), 0o600))
		agent, err := f.Agent("a")
		must(t, err)
		must(t, agent.Signal(syscall.SIGHUP))
		p.shows("#login-text", "rejects this API token")
		p.lacks("payroll")
		p.signIn(team)
		p.shows("#scope", "Only names that begin with “téam/”")
		p.shows("#lanes", "téam/mine")
		p.lacks("payroll")
		p.text(`(window.isBefore = true, addEventListener("popstate", () => setTimeout(() => isBefore = false, 100)), history.back())`)
		p.await("it has gone back", `!window.isBefore && `+isLive)
		p.lacks("payroll")
		p.do(chromedp.Click("#sign-out"))
		p.await("it wants the API token", wantsToken+` && !sessionStorage.getItem("dmutex-token")`)
		p.lacks("téam")
	})
}

// A token with characters that no header can carry is rejected like any other, also if an earlier page has stored it.
func testOddTokens(t testing.TB, browser chromium) {
	url := serve(t, cluster(3), testToken)
	for _, token := range []string{"“" + testToken + "”", "пароль", "a\x01b", "é"} {
		for _, enter := range []string{
			`(document.querySelector("#token").value = %s, document.querySelector("#login").requestSubmit())`,
			`(sessionStorage.setItem("dmutex-token", %s), setTimeout(() => location.reload()))`,
		} {
			p := open(t, browser, url, wide, high)
			p.await("it wants the API token", wantsToken)
			p.text(fmt.Sprintf(enter, quote(token)))
			p.shows("#login-text", "rejects this API token")
			p.signIn(testToken)
			p.await("it is live", isLive)
		}
	}
}

// The browser keeps a page that the user has left, with all its variables. Back must not revive its token.
func testBackAfterSignOut(t testing.TB, browser chromium) {
	const team = "read:free:a-team-of-a-test-0123456789"
	url := serve(t, cluster(3), testToken+" "+team)
	for i, next := range []string{"", team, "", team} {
		isRevoked := i >= 2
		p := open(t, browser, url, wide, high)
		p.signIn(testToken)
		p.shows("#locks", "nightly")
		p.do(chromedp.Click("#locks tr[data-key=nightly] a"))
		p.shows("#holder", "backup.sh")
		p.text(`addEventListener("pageshow", (e) => sessionStorage.setItem("revived", e.persisted && document.body.hidden))`)
		p.do(chromedp.Navigate(url + "?again")) // The browser keeps no page that the same address replaces.
		p.await("it is live", isLive)
		if isRevoked {
			p.text(`sessionStorage.setItem("dmutex-token", ` + quote(wrongToken) + `)`)
			p.do(chromedp.Reload())
		} else {
			p.do(chromedp.Click("#sign-out"))
		}
		expected := wantsToken
		if p.await("it wants the API token", wantsToken); next != "" {
			p.signIn(next)
			p.shows("#locks", "free-again")
			expected = isLive + ` && !document.body.hidden`
		}
		p.text(`setTimeout(() => history.back())`)
		p.await("it has gone back", `location.search === ""`)
		if isRevoked { // The message of a sign-out makes Chromium drop the old page.
			p.await("the old page has come from the cache, and shown nothing", `sessionStorage.getItem("revived") === "true"`)
		}
		p.await("the page follows the sign-out", expected)
		p.lacks("nightly")
	}
}

// A duplicated tab has a copy of the token.
func testSignOutOfAllTabs(t testing.TB, browser chromium) {
	url := serve(t, cluster(3), testToken)
	var tabs []*tab
	for range 2 {
		p := open(t, browser, url, wide, high)
		p.signIn(testToken)
		p.shows("#locks", "nightly")
		tabs = append(tabs, p)
	}
	tabs[1].do(chromedp.Click("#sign-out"))
	tabs[0].await("the other tab has no token", `!document.querySelector("#login").hidden && !sessionStorage.getItem("dmutex-token")`)
	tabs[0].lacks("nightly")
}

// The agent may revoke a token while its page is not open.
func testRejectedTokenLeavesNoName(t testing.TB, browser chromium) {
	p := open(t, browser, serve(t, cluster(3), testToken)+"#lock=nightly", wide, high)
	p.signIn(testToken)
	p.shows("#holder", "backup.sh")
	p.text(`sessionStorage.setItem("dmutex-token", ` + quote(wrongToken) + `)`)
	p.do(chromedp.Reload())
	p.shows("#login-text", "rejects this API token")
	p.lacks("nightly")
}
