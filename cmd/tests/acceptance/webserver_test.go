//go:build acceptance && linux

package acceptance

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

// webserver is the target of the health checks. It fails the checks of selected sites, and records
// every response. Sites are identified by IP address.
type webserver struct {
	mu        sync.Mutex
	phases    []phase    // All phases in chronological order. The last one is current.
	responses []response // All responses in chronological order.
}

// phase is a period in which the server fails the health checks of a fixed set of sites.
type phase struct {
	since   time.Time
	downFor []string
}

// response is the result of one health check.
type response struct {
	at   time.Time
	site string
	up   bool
}

// startWebserver starts a healthy web server on the given host.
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
	w.responses = append(w.responses, response{time.Now(), site, up})
	if !up {
		out.WriteHeader(http.StatusServiceUnavailable)
	}
}

// failFor makes the server fail the health checks of the given sites, and pass those of all others.
func (w *webserver) failFor(sites []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.phases = append(w.phases, phase{time.Now(), sites})
}

// checksSince returns the number of health checks that the server has answered since the given
// time.
func (w *webserver) checksSince(since time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, _ := slices.BinarySearchFunc(w.responses, since, func(a response, t time.Time) int { return a.at.Compare(t) })
	return len(w.responses) - before
}

// reportedUp returns the number of sites that had reason to consider the server up during the whole
// interval. Such a site passed its last health check before from, and failed none before to.
func (w *webserver) reportedUp(from, to time.Time) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	sites := map[string]bool{}
	for _, a := range w.responses {
		if a.up && a.at.Before(from) {
			sites[a.site] = true
		} else if !a.up && a.at.Before(to) {
			delete(sites, a.site)
		}
	}
	return len(sites)
}

// recoveredFor returns how long the server had been healthy for a majority of the sites at the
// given time, or zero if it was not. The sites need not have checked the server during that period.
func (w *webserver) recoveredFor(at time.Time) (healthy time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range slices.Backward(w.phases) {
		if p.since.Before(at) && siteCount-len(p.downFor) < majority {
			break
		}
		healthy = max(0, at.Sub(p.since))
	}
	return healthy
}
