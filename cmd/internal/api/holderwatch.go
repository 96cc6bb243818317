package api

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
)

// This file implements the long poll for the holders of a lock.

const (
	// watchLinger is how long a watch outlasts its last poll, so that the next poll can reuse it.
	watchLinger = 5 * time.Second
	// defaultPollMS is how long a poll waits for a change if it has an index but no wait_ms.
	defaultPollMS = 60_000
)

// watchTable shares one call of Node.Watch for each lock between all polls, and keeps that call
// running between two polls. The node limits the number of watched locks, and thus the table.
type watchTable struct {
	node Node

	mu     sync.Mutex // It guards byLock and the fields of each watch.
	byLock map[string]*holderWatch
}

// holderWatch is one call of Node.Watch.
type holderWatch struct {
	latest *observation
	polls  int         // The number of polls that use the watch.
	linger *time.Timer // It ends the watch if no poll uses it.
	cancel context.CancelFunc
}

// observation is one result of Node.Watch. It is immutable. The first observation of a watch is a
// placeholder whose time is zero.
type observation struct {
	holders  []status.Holder
	index    string
	err      error
	at       time.Time
	outdated chan struct{} // Closed when the watch has a later observation.
}

// indexOf returns a digest of the holders. Unlike a counter, it has the same meaning on every
// agent, and after a restart.
func indexOf(holders []status.Holder) string {
	digest := sha256.New()
	for i := range holders {
		h := &holders[i]
		fmt.Fprintf(digest, "%q %q %q %d %d %v\n", h.Node, h.RequestID, h.Label, h.PID, h.Slot, h.Shared)
	}
	return fmt.Sprintf("%.12x", digest.Sum(nil))
}

// join returns the watch of a lock, and starts it if necessary. The caller must call leave.
func (t *watchTable) join(name string) *holderWatch {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.byLock[name]
	if w == nil {
		ctx, cancel := context.WithCancel(context.Background())
		w = &holderWatch{latest: &observation{outdated: make(chan struct{})}, cancel: cancel}
		w.linger = time.AfterFunc(watchLinger, func() { t.remove(name, w, true) })
		t.byLock[name] = w
		go t.run(ctx, name, w)
	}
	w.polls++
	return w
}

func (t *watchTable) leave(w *holderWatch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.polls--
	w.linger.Reset(watchLinger)
}

// remove ends a watch. If onlyUnused is set, it keeps a watch that a poll is using.
func (t *watchTable) remove(name string, w *holderWatch, onlyUnused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byLock[name] == w && (w.polls == 0 || !onlyUnused) {
		delete(t.byLock, name)
		w.cancel()
	}
}

// run publishes the results of Node.Watch until the watch is removed or fails permanently.
func (t *watchTable) run(ctx context.Context, name string, w *holderWatch) {
	defer t.remove(name, w, false)
	for holders, err := range t.node.Watch(ctx, name) {
		next := &observation{holders: holders, index: indexOf(holders), err: err, at: time.Now(), outdated: make(chan struct{})}
		t.mu.Lock()
		close(w.latest.outdated)
		w.latest = next
		t.mu.Unlock()
	}
}

func (t *watchTable) latest(w *holderWatch) *observation {
	t.mu.Lock()
	defer t.mu.Unlock()
	return w.latest
}

// response returns the holders, with durations that include the age of the observation.
func (o *observation) response() *status.HoldersResponse {
	holders := append([]status.Holder{}, o.holders...) // A nil slice would be encoded as null.
	for i := range holders {
		holders[i].Since += status.Duration(time.Since(o.at))
	}
	return &status.HoldersResponse{Index: o.index, Holders: holders}
}

// getHolders serves GET /v1/locks/{name}/holders.
func (s *Server) getHolders(w http.ResponseWriter, r *http.Request, name string) {
	index, waitMS, err := parseHoldersQuery(r)
	if err == nil {
		err = s.leases.takeSpareConn()
	}
	if err != nil {
		writeError(w, err)
		return
	}
	defer s.leases.freeConn()
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // The call may block for longer than limitBody allows.
	response, err := s.awaitHolders(r.Context(), name, index, milliseconds(waitMS))
	if err != nil {
		writeError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, response)
}

// awaitHolders returns the holders of a lock as soon as their index differs from the given one, or
// when wait has passed.
func (s *Server) awaitHolders(ctx context.Context, name, index string, wait time.Duration) (*status.HoldersResponse, error) {
	watch := s.watches.join(name)
	defer s.watches.leave(watch)
	for began := time.Now(); ; {
		seen, elapsed := s.watches.latest(watch), time.Since(began)
		limit := wait
		switch {
		case seen.err != nil:
			return nil, seen.err
		case seen.at.IsZero() && elapsed >= inspectTimeout:
			return nil, errMembersTooSlow()
		case seen.at.IsZero():
			limit = inspectTimeout
		case seen.index != index || elapsed >= wait:
			return seen.response(), nil
		}
		select {
		case <-seen.outdated:
		case <-time.After(limit - elapsed):
		case <-s.closing:
			return nil, errClosing()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// parseHoldersQuery rejects unknown parameters, because a misspelled "index" would turn a loop of
// long polls into a busy loop.
func parseHoldersQuery(r *http.Request) (index string, waitMS int64, err error) {
	waitMS = defaultPollMS
	for key, values := range r.URL.Query() {
		switch key {
		case "index":
			index = values[0]
		case "wait_ms":
			waitMS, err = strconv.ParseInt(values[0], 10, 64)
		default:
			err = strconv.ErrSyntax
		}
		if err != nil {
			return "", 0, badRequest("the parameter %.20q is invalid: use index=INDEX from the previous response, and optionally wait_ms=MILLISECONDS",
				key+"="+values[0])
		}
	}
	return index, waitMS, validateWait("wait_ms", waitMS)
}
