//go:build slow

package ui_test

import (
	"flag"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

var screenshots = flag.String("screenshots", "", "write pictures of the site and of a crowded status page into this `directory`")

const (
	repository = "../../.."
	siteBase   = "/dmutex/" // GitHub Pages serves the site below the name of the repository.
)

// site is the built documentation on a local server.
type site struct {
	files fs.FS
	url   string
	pages []string
}

// TestSite builds the site of the documentation, and reads all of it on a phone and on a desktop.
// Each has another color scheme, so that the diagrams are drawn in both.
func TestSite(t *testing.T) {
	browser := startBrowser(t)
	s := serveSite(t)
	for _, screen := range []screen{{"phone", "dark", 375, 700}, {"desktop", "light", 1280, 800}} {
		for _, page := range s.pages {
			t.Run(screen.name+"/"+strings.ReplaceAll(strings.TrimSuffix(page, ".html"), "/", "-"), func(t *testing.T) {
				p := screen.open(t, browser, s.url+siteBase+page)
				p.checkPicturesAndLayout()
				s.checkLinks(p)
				p.screenshot()
			})
		}
		t.Run(screen.name+"/headings", func(t *testing.T) { s.checkHeadingsBelowDiagrams(t, browser, screen) })
		t.Run(screen.name+"/settings", func(t *testing.T) {
			p := screen.open(t, browser, s.url+siteBase+"docs/reference/"+"SETTINGS.html")
			if !p.is(`(({scrollWidth, clientWidth}) => scrollWidth <= clientWidth)(document.querySelector(".vp-doc table"))`) {
				t.Error("the table has a hidden column")
			}
		})
		for word, guide := range map[string]string{
			"cron": "recipes/CRON", "fencing": "understanding/FENCING", "what is a fencing token": "understanding/FENCING",
			"75": "reference/EXIT-STATUS", "exit 70": "reference/EXIT-STATUS", "how do I elect a leader": "recipes/LEADER",
		} {
			t.Run(screen.name+"/search-"+word, func(t *testing.T) {
				p := screen.open(t, browser, s.url+siteBase)
				p.search(word, siteBase+"docs/"+guide+".html", 3)
				p.screenshot()
			})
		}
		for word, language := range map[string]string{
			"javascript": "node", "TypeScript": "node", "nodejs": "node", "Node.js": "node", "js": "node", "python": "python",
		} {
			t.Run(screen.name+"/search-"+word, func(t *testing.T) {
				screen.open(t, browser, s.url+siteBase).search(word, siteBase+"dmutex/contrib/"+language+"/", 1)
			})
		}
	}
}

// screen is a device with its preferred color scheme.
type screen struct {
	name, scheme  string
	width, height int64
}

// open shows a page of the site in a new tab, and waits until its scripts have started.
func (s screen) open(t *testing.T, browser chromium, address string) *tab {
	t.Helper()
	p := open(t, browser, "about:blank", s.width, s.height)
	p.scheme(s.scheme)
	p.reportConsoleErrors()
	p.do(chromedp.Navigate(address))
	p.await("the page has started", `document.querySelector("#app").__vue_app__ && document.querySelector(".vp-doc h1")`)
	return p
}

// serveSite builds the site and serves it. A request for a missing file fails the test.
func serveSite(t *testing.T) site {
	t.Helper()
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("SKIPPED, the site is not tested: there is no npm on this machine; apt-get install npm")
	}
	if output, err := exec.CommandContext(t.Context(), "make", "-C", repository, "site").CombinedOutput(); err != nil {
		t.Fatalf("make site: %v\n%s", err, output)
	}
	s := site{files: os.DirFS(repository + "/docs/.vitepress/dist")}
	err := fs.WalkDir(s.files, ".", func(file string, _ fs.DirEntry, err error) error {
		if path.Ext(file) == ".html" && file != "404.html" {
			s.pages = append(s.pages, file)
		}
		return err
	})
	if err != nil || len(s.pages) < 50 {
		t.Fatalf("the site has only %d pages: %v", len(s.pages), err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := s.read(r.URL.Path); err != nil {
			t.Errorf("%s has requested %s: %v", r.Referer(), r.URL, err)
		}
		http.StripPrefix(siteBase, http.FileServerFS(s.files)).ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

// read returns the file at the path of a URL.
func (s site) read(urlPath string) (string, error) {
	if strings.HasSuffix(urlPath, "/") {
		urlPath += "index.html"
	}
	content, err := fs.ReadFile(s.files, strings.TrimPrefix(urlPath, siteBase)) // Any other prefix is invalid.
	return string(content), err
}

// checkPicturesAndLayout waits for the pictures of a page, and checks how the page looks.
func (p *tab) checkPicturesAndLayout() {
	p.t.Helper()
	p.await("the page has drawn its diagrams", `[...document.querySelectorAll(".diagram")].every((d) => d.querySelector("svg text, svg p"))`)
	p.await("the page has loaded its pictures", `[...document.images].every((image) => image.complete)`)
	for fault, expression := range map[string]string{
		"has a broken picture":          `[...document.images].some((image) => image.naturalWidth == 0)`,
		"shows the source of a diagram": `document.querySelector(".language-mermaid")`,
		"has a diagram that is too small to read": `[...document.querySelectorAll(".diagram > svg")].some((svg) =>
			svg.getBoundingClientRect().width < 0.65 * svg.viewBox.baseVal.width)`,
		"shows a comment":  `[...document.querySelectorAll(".vp-doc p")].some((p) => p.innerText.startsWith("<!--"))`,
		"scrolls sideways": `document.documentElement.scrollWidth > document.documentElement.clientWidth`,
	} {
		if p.text("Boolean("+expression+")") != "false" {
			p.t.Errorf("the page %s", fault)
		}
	}
}

// checkLinks checks that the links within the site lead to a page, and to an element of that page.
func (s site) checkLinks(p *tab) {
	p.t.Helper()
	links := p.text(`[...new Set([...document.links].filter((a) => a.origin == location.origin).map((a) => a.href))].join(" ")`)
	if links == "" {
		p.t.Error("the page has no links")
	}
	for link := range strings.FieldsSeq(links) {
		target, err := url.Parse(link)
		if err != nil {
			p.t.Fatal(err)
		}
		content, err := s.read(target.Path)
		if err != nil || target.Fragment != "" && !strings.Contains(content, ` id="`+target.Fragment+`"`) {
			p.t.Errorf("the page links to %s, which does not exist", link)
		}
	}
}

// checkHeadingsBelowDiagrams follows a link to the first heading after the last diagram of each page.
func (s site) checkHeadingsBelowDiagrams(t *testing.T, browser chromium, screen screen) {
	heading, checked := regexp.MustCompile(`(?s).*class="diagram".*?<h[23] id="([^"]+)"`), 0
	for _, page := range s.pages {
		content, _ := s.read(page)
		if found := heading.FindStringSubmatch(content); found != nil {
			checked++
			t.Run(path.Base(page), func(t *testing.T) {
				p := screen.open(t, browser, s.url+siteBase+page+"#"+found[1])
				p.checkPicturesAndLayout()
				p.await("the heading is on the screen", isOnScreen(`[id="`+found[1]+`"]`))
			})
		}
	}
	if checked == 0 {
		t.Error("no page has a heading below a diagram")
	}
}

// search types a word into the search box, and checks that one of the first results is in a page.
func (p *tab) search(word, page string, first int) {
	p.t.Helper()
	p.text(`document.querySelector("#local-search button").click()`)
	p.await("the search box has the focus", `document.activeElement.id == "localsearch-input"`)
	p.keys(word)
	p.await("there are results for "+word, `document.querySelector("a.result")`)
	// The list follows the last key after a pause, and the marks follow the list.
	p.text(`new Promise((resolve) => { let timer; const wait = () => { clearTimeout(timer); timer = setTimeout(resolve, 1000); };
		new MutationObserver(wait).observe(document.querySelector(".results"), {childList: true, subtree: true}); wait(); })`)
	results := p.text(fmt.Sprintf(`[...document.querySelectorAll("a.result")].slice(0, %d).map((a) => a.pathname)`, first))
	if !strings.Contains(results, page) {
		p.t.Errorf("the first results for %q are %s, want %s among them", word, results, page)
	}
}

// reportConsoleErrors fails the test for each call of console.error, by which Vue reports errors.
func (p *tab) reportConsoleErrors() {
	calls := chromedp.Events(p.ctx, runtime.ConsoleAPICalled)
	go func() {
		for call, err := range calls {
			if err != nil {
				return
			}
			if call.Type == "error" && len(call.Args) > 0 {
				p.fault("console.error: " + string(call.Args[0].Value) + call.Args[0].Description)
			}
		}
	}()
}

// screenshot writes a picture of the whole page, if the flag -screenshots is set.
func (p *tab) screenshot() {
	p.t.Helper()
	p.screenshotAs(strings.ReplaceAll(p.t.Name(), "/", "-"))
}

func (p *tab) screenshotAs(name string) {
	p.t.Helper()
	if *screenshots == "" {
		return
	}
	shot, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
	if err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(*screenshots, name+".png"), shot, 0o644); err != nil {
		p.t.Fatal(err)
	}
}
