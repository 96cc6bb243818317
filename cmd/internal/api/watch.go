package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
)

// Limits and times of the stream of snapshots.
const (
	maxListeners  = 32
	maxChosen     = 8 // different locks that listeners look at
	pollEvery     = 500 * time.Millisecond
	figuresEvery  = 2 * time.Second // snapshots of which only times have changed
	aliveEvery    = pollEvery       // comments by which a listener sees that the agent runs
	eventPatience = 5 * time.Second // for a listener that does not read
)

// watch sends snapshots to listeners. One goroutine looks for all of them, and only
// while there are any.
type watch struct {
	server *Server

	mu        sync.Mutex
	listeners map[*listener]struct{}
	last      map[string]sight   // by chosen lock, of the goroutine that looks now
	stop      context.CancelFunc // ends that; nil: nobody looks

	times *regexp.Regexp // finds in a snapshot's JSON what changes by itself
}

// sight is what was seen of a chosen lock, and all else.
type sight struct {
	Snapshot

	facts string    // the snapshot without its times
	told  time.Time // when listeners got these facts last
}

// listener is one open stream.
type listener struct {
	lock  string // chosen; empty: none
	limit int
	match string        // part of the names of locks; empty: all
	news  chan Snapshot // newest only
}

func newWatch(s *Server) *watch {
	return &watch{server: s, listeners: make(map[*listener]struct{}), times: regexp.MustCompile(`_ms":[^,}]+`)}
}

// stream answers GET /v1/watch?lock=NAME&limit=N&match=TEXT with server-sent events, each a
// [Snapshot]: at once, when facts have changed (looked for each 500 ms), and each 2 s
// when only times have. A comment comes each 500 ms, so that silence means an agent that
// stands still.
func (s *Server) stream(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	limit, err := lookLimit(query)
	l := &listener{lock: query.Get("lock"), limit: limit, match: query.Get("match"), news: make(chan Snapshot, 1)}
	if err == nil && l.lock != "" {
		if fault := dmutex.CheckName("lock name", l.lock, 1, dmutex.MaxLockNameBytes); fault != nil {
			err = &client.Error{Code: client.CodeInvalidName, Message: fault.Error()}
		}
	}
	if err == nil {
		err = s.watchers.add(l)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	defer s.watchers.remove(l)
	if http.NewResponseController(w).SetReadDeadline(time.Time{}) != nil {
		return // the connection is gone
	}
	setHeaders(w, "text/event-stream")
	w.WriteHeader(http.StatusOK)
	s.watchers.serve(r.Context(), l, w)
}

func (w *watch) serve(ctx context.Context, l *listener, to http.ResponseWriter) {
	control := http.NewResponseController(to)
	alive := time.NewTicker(aliveEvery)
	defer alive.Stop()
	send := func(text string) bool {
		err := control.SetWriteDeadline(time.Now().Add(eventPatience))
		if err == nil {
			_, err = fmt.Fprint(to, text)
		}
		return err == nil && control.Flush() == nil
	}
	if !send("retry: 1000\n\n") {
		return
	}
	for {
		text := ": alive\n\n"
		select {
		case snapshot := <-l.news:
			data, err := json.Marshal(snapshot)
			if err != nil {
				return
			}
			text = "event: snapshot\ndata: " + string(data) + "\n\n"
		case <-alive.C:
		case <-ctx.Done():
			return
		case <-w.server.closing:
			return
		}
		if !send(text) {
			return
		}
	}
}

// add takes a listener, and starts the look for the first one.
func (w *watch) add(l *listener) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	chosen := map[string]bool{l.lock: true, "": true}
	for other := range w.listeners {
		chosen[other.lock] = true
	}
	switch {
	case w.server.isClosing():
		return errClosing()
	case len(w.listeners) >= w.server.limits().watchers:
		return &client.Error{Code: client.CodeOverloaded, Message: fmt.Sprintf("%d watch this agent already, the limit; close one", len(w.listeners))}
	case len(chosen) > maxChosen+1:
		return &client.Error{Code: client.CodeOverloaded, Message: fmt.Sprintf("those who watch look at %d different locks already, the limit; choose one of them, or none", maxChosen)}
	}
	w.listeners[l] = struct{}{}
	if w.stop != nil {
		if s, ok := w.last[l.lock]; ok {
			s.cut(l.limit, l.match)
			l.news <- s.Snapshot
		}
		return nil // else the next look tells it
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.stop, w.last = cancel, nil
	go w.poll(ctx)
	return nil
}

func (w *watch) remove(l *listener) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.listeners, l)
	if len(w.listeners) == 0 && w.stop != nil {
		w.stop()
		w.stop = nil
	}
}

// poll looks until ctx ends, and passes on what has changed.
func (w *watch) poll(ctx context.Context) {
	ticker := time.NewTicker(pollEvery)
	defer ticker.Stop()
	for {
		w.pass(ctx, w.look(ctx))
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		case <-w.server.closing:
			return
		}
	}
}

// look takes a snapshot for each lock that somebody has chosen. What cannot be had is left out:
// the next look may get it.
func (w *watch) look(ctx context.Context) map[string]Snapshot {
	ctx, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	snapshots, _ := w.server.look(ctx, w.chosen()...)
	return snapshots
}

// chosen are the locks that listeners want to see, each once; "" stands for none.
func (w *watch) chosen() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var names []string
	for l := range w.listeners {
		if !slices.Contains(names, l.lock) {
			names = append(names, l.lock)
		}
	}
	return names
}

// pass gives each listener the snapshot of its lock when that is news. A look that was
// ended meanwhile passes nothing.
func (w *watch) pass(ctx context.Context, snapshots map[string]Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() != nil || snapshots == nil {
		return
	}
	now, before := time.Now(), w.last
	w.last = make(map[string]sight, len(snapshots))
	for lock, s := range snapshots {
		text, _ := json.Marshal(s) // of plain fields: it cannot fail
		one := sight{Snapshot: s, facts: w.times.ReplaceAllString(string(text), ""), told: now}
		if old := before[lock]; one.facts == old.facts && now.Sub(old.told) < figuresEvery {
			one.told = old.told
		}
		w.last[lock] = one
	}
	for l := range w.listeners {
		mine := w.last[l.lock]
		if !mine.told.Equal(now) {
			continue
		}
		mine.cut(l.limit, l.match)
		newest(l.news, mine.Snapshot)
	}
}

// newest sends v to c, which has room for one value, in place of what waits there.
func newest[T any](c chan T, v T) {
	for {
		select {
		case c <- v:
			return
		default:
		}
		select {
		case <-c:
		default:
		}
	}
}
