//go:build acceptance && linux

package acceptance

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

// webserver fails for selected sites, and records its responses to each. Sites are identified by IP
// address.
type webserver struct {
	mu      sync.Mutex
	phases  []phase
	answers []answer
}

type phase struct {
	since   time.Time
	downFor []string
}

type answer struct {
	at   time.Time
	site string
	up   bool
}

func (c *cluster) startWebserver(host string) *webserver {
	l, err := c.Listen(host, 80)
	c.must(err)
	w := new(webserver)
	w.failFor(nil)
	server := &http.Server{Handler: w}
	c.t.Cleanup(func() { server.Close() })
	go server.Serve(l)
	return w
}

func (w *webserver) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	site := ipOf(r.RemoteAddr)
	up := !slices.Contains(w.phases[len(w.phases)-1].downFor, site)
	if w.answers = append(w.answers, answer{time.Now(), site, up}); !up {
		out.WriteHeader(http.StatusServiceUnavailable)
	}
}

func (w *webserver) failFor(sites []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.phases = append(w.phases, phase{time.Now(), sites})
}

// checkedSince counts the checks after a moment.
func (w *webserver) checkedSince(since time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, _ := slices.BinarySearchFunc(w.answers, since, func(a answer, t time.Time) int { return a.at.Compare(t) })
	return len(w.answers) - before
}

// reportedUp counts the sites whose latest answer was "up" for all of a stretch of time.
func (w *webserver) reportedUp(from, to time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	sites := map[string]bool{}
	for _, a := range w.answers {
		if a.up && a.at.Before(from) {
			sites[a.site] = true
		} else if !a.up && a.at.Before(to) {
			delete(sites, a.site)
		}
	}
	return len(sites)
}

// backFor is how long it had been up for enough sites at a moment, whether or not they knew.
func (w *webserver) backFor(at time.Time) (back time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range slices.Backward(w.phases) {
		if p.since.Before(at) && watchers-len(p.downFor) < agree {
			break
		}
		back = max(0, at.Sub(p.since))
	}
	return back
}
