//go:build slow

package ui_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	devlog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

const (
	patience     = 60 * time.Second      // It limits waits for certain events, and measures nothing.
	pollInterval = 15 * time.Millisecond // the time between two polls of the page
)

// chromium is a running browser.
type chromium struct{ ctx context.Context }

// startBrowser starts one browser for a test, and checks at the end that its processes have exited.
func startBrowser(t testing.TB) chromium {
	t.Helper()
	var program string
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			program = path
			break
		}
	}
	if program == "" {
		t.Skip("SKIPPED, the status page is not tested: there is no chromium on this machine; apt-get install chromium")
	}
	profile := t.TempDir()
	options := []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(program), chromedp.Headless, chromedp.NoFirstRun, chromedp.DisableGPU, chromedp.UserDataDir(profile),
		chromedp.WSURLReadTimeout(time.Minute), // The first start after an installation is slow.
	}
	for _, flag := range []string{
		"no-sandbox", "disable-quic", "disable-background-networking", "disable-component-update", "disable-sync",
		"disable-dev-shm-usage", "hide-scrollbars",
	} {
		options = append(options, chromedp.Flag(flag, true))
	}
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	browser, _ := chromedp.NewContext(allocator)
	t.Cleanup(func() {
		_ = chromedp.Cancel(browser)
		stop()
		chromedp.FromContext(browser).Allocator.Wait()
		awaitNone(t, profile)
	})
	if err := chromedp.Do(browser); err != nil {
		t.Fatalf("the browser does not start: %v", err)
	}
	return chromium{browser}
}

// awaitNone waits until no process names the browser's profile any more.
func awaitNone(t testing.TB, profile string) {
	t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(pollInterval) {
		var left []string
		files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, file := range files {
			if text, err := os.ReadFile(file); err == nil && strings.Contains(string(text), profile) {
				left = append(left, file)
			}
		}
		if len(left) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Errorf("processes of the browser are left: %q", left)
			return
		}
	}
}

// tab is one page of the browser.
type tab struct {
	t   testing.TB
	ctx context.Context

	mu     sync.Mutex
	faults []string // uncaught exceptions and violations of the content security policy
}

// open shows an address in a new tab. The test fails if code of the page throws, or violates
// the content security policy.
func open(t testing.TB, browser chromium, url string, width, height int64) *tab {
	t.Helper()
	ctx, cancel := chromedp.NewContext(browser.ctx)
	p := &tab{t: t, ctx: ctx}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the page says: %.3000s", p.text("document.body.innerText"))
		}
		cancel()
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, fault := range p.faults {
			t.Errorf("the page: %s", fault)
		}
	})
	if err := chromedp.Do(ctx, chromedp.EmulateViewport(width, height)); err != nil { // The tab lives as long as this context.
		t.Fatalf("browser: %v", err)
	}
	thrown, entries := chromedp.Events(ctx, runtime.ExceptionThrown), chromedp.Events(ctx, devlog.EntryAdded)
	go func() {
		for e, err := range thrown {
			if err != nil {
				return
			}
			p.fault((&chromedp.ExceptionError{ExceptionDetails: e.ExceptionDetails}).Error())
		}
	}()
	go func() {
		for e, err := range entries {
			if err != nil {
				return
			}
			if e.Entry.Source != devlog.EntrySourceNetwork { // A failed request is not a bug of the page.
				p.fault(e.Entry.Text)
			}
		}
	}()
	p.do(chromedp.Navigate(url))
	return p
}

func (p *tab) fault(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = append(p.faults, text)
}

func (p *tab) do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, patience)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.t.Fatalf("browser: %v", err)
	}
}

// evaluate runs an expression in the page. The content security policy does not restrict the
// debugger.
func evaluate[T any](p *tab, expression string) (T, error) {
	ctx, cancel := context.WithTimeout(p.ctx, patience)
	defer cancel()
	return chromedp.Run(ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

func (p *tab) text(expression string) string {
	p.t.Helper()
	text, err := evaluate[string](p, "(async () => String(await ("+expression+")))()")
	if err != nil {
		p.t.Errorf("%s: %v", expression, err)
	}
	return text
}

// is reports whether an expression is true. An exception counts as false, because the page may
// still be loading.
func (p *tab) is(expression string) bool {
	ok, err := evaluate[bool](p, "Boolean("+expression+")")
	return err == nil && ok
}

// await waits until an expression holds, and returns how long that took.
func (p *tab) await(what, expression string) time.Duration {
	p.t.Helper()
	began := time.Now()
	for !p.is(expression) {
		if time.Since(began) > patience {
			stall.Timing(p.t).Fatalf("not within %v: %s (%s)", patience, what, expression)
		}
		time.Sleep(pollInterval)
	}
	return time.Since(began)
}

// shows waits until the text of an element contains part.
func (p *tab) shows(selector, part string) {
	p.t.Helper()
	p.await(selector+" shows "+part, fmt.Sprintf("document.querySelector(%s).innerText.includes(%s)", quote(selector), quote(part)))
}

// unfold opens the quorum tree and the protocol details.
func (p *tab) unfold() {
	p.t.Helper()
	p.await("it is live", isLive)
	p.text(`document.querySelector("#protocol summary").focus()`)
	p.keys(kb.Enter)
	p.await("the details are open", `document.querySelector("#protocol").open`)
}

// keys presses keys.
func (p *tab) keys(keys ...string) {
	p.t.Helper()
	for _, key := range keys {
		p.do(chromedp.KeyEvent(key))
	}
}

// scheme sets the preferred color scheme, which is "light" or "dark".
func (p *tab) scheme(scheme string) {
	p.t.Helper()
	_, err := chromedp.Run(p.ctx, func(ctx context.Context, target *chromedp.Target) (cdp.Empty, error) {
		return cdp.Call(ctx, target, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"}},
		})
	})
	if err != nil {
		p.t.Fatal(err)
	}
}

// hide makes the page believe that it is hidden. Its long timers then run a hundred times as fast.
func (p *tab) hide() {
	p.t.Helper()
	p.text(`(() => { const wait = setTimeout; window.setTimeout = (f, ms) => wait(f, ms >= 10000 ? ms / 100 : ms);
		Object.defineProperty(document, "hidden", {value: true}); document.dispatchEvent(new Event("visibilitychange")); })()`)
}

// picture writes what the tab shows to a file of limited size.
func (p *tab) picture(file string, limit int) {
	p.t.Helper()
	shot, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
	if err != nil {
		p.t.Fatal(err)
	}
	full, err := png.Decode(bytes.NewReader(shot))
	if err != nil {
		p.t.Fatal(err)
	}
	few := image.NewPaletted(full.Bounds(), commonColors(full, 256))
	draw.Draw(few, few.Bounds(), full, image.Point{}, draw.Src)
	var small bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&small, few); err != nil {
		p.t.Fatal(err)
	}
	if small.Len() > limit {
		p.t.Errorf("%s has %d bytes, want %d at most", file, small.Len(), limit)
	}
	if err := os.WriteFile(file, small.Bytes(), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

// commonColors returns the most frequent colors of a picture.
func commonColors(m image.Image, most int) color.Palette {
	counts := make(map[color.Color]int)
	for y := m.Bounds().Min.Y; y < m.Bounds().Max.Y; y++ {
		for x := m.Bounds().Min.X; x < m.Bounds().Max.X; x++ {
			counts[m.At(x, y)]++
		}
	}
	colors := color.Palette(slices.Collect(maps.Keys(counts)))
	slices.SortFunc(colors, func(a, b color.Color) int { return cmp.Compare(counts[b], counts[a]) })
	return colors[:min(most, len(colors))]
}

func quote(text string) string {
	quoted, _ := json.Marshal(text) // Encoding a string cannot fail.
	return string(quoted)
}

// axe returns the source of the accessibility checker.
func axe(t testing.TB) string {
	t.Helper()
	source, err := os.ReadFile("testdata/axe/node_modules/axe-core/axe.min.js")
	if errors.Is(err, os.ErrNotExist) {
		t.Skip("SKIPPED, accessibility is not checked: axe-core is not here; npm ci --ignore-scripts in cmd/tests/ui/testdata/axe")
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(source)
}

// wantAccessible runs the checker, and fails for each finding.
func (p *tab) wantAccessible(source, when string) {
	p.t.Helper()
	if _, err := evaluate[bool](p, source+"\n;true"); err != nil {
		p.t.Fatalf("axe: %v", err)
	}
	found, err := evaluate[struct {
		Passes     int
		Violations []struct {
			ID, Impact, Help string
			Nodes            []struct{ HTML, FailureSummary string }
		}
	}](p, `axe.run(document, {resultTypes: ["violations"]}).then((r) => ({passes: r.passes.length, violations: r.violations.map((v) =>
		({id: v.id, impact: v.impact, help: v.help, nodes: v.nodes.map((n) => ({html: n.html, failureSummary: n.failureSummary}))}))}))`)
	if err != nil {
		p.t.Fatalf("axe: %v", err)
	}
	if found.Passes < 10 {
		p.t.Errorf("%s: only %d checks have passed; was there a page?", when, found.Passes)
	}
	for _, v := range found.Violations {
		p.t.Errorf("%s: %s (%s): %s, at %d places, first %.300s %s", when, v.ID, v.Impact, v.Help, len(v.Nodes), v.Nodes[0].HTML, v.Nodes[0].FailureSummary)
	}
}
