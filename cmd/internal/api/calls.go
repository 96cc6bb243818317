package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"
)

// The three calls of docs/HTTP.md: what goes in and out. timed.go has the holds behind them.

// What follows the name of a lock in the path.
const (
	acquireSuffix = "/acquire"
	renewSuffix   = "/renew"
	releaseSuffix = "/release"
)

// Limits of acquire.
const (
	minTTLMS  = 100
	maxTTLMS  = 3_600_000
	maxWaitMS = 86_400_000
	tokenTime = 2 * time.Second // others wait meanwhile
)

type acquireRequest struct {
	WaitMS int64  `json:"wait_ms,omitempty"`
	TTLMS  int64  `json:"ttl_ms,omitempty"`
	Label  string `json:"label,omitempty"`
	Token  bool   `json:"token,omitempty"`
}

type acquireAnswer struct {
	Secret  string `json:"secret"`
	ValidMS int64  `json:"valid_ms"`
	Hold    string `json:"hold"`
	Token   uint64 `json:"token,omitempty,string"` // JavaScript rounds numbers above 2^53
}

// secretRequest is the body of renew and release.
type secretRequest struct {
	Secret string `json:"secret"`
}

type renewAnswer struct {
	ValidMS int64 `json:"valid_ms"`
}

type releaseAnswer struct {
	Released bool `json:"released"`
}

func (a acquireRequest) check() error {
	switch {
	case a.WaitMS < 0 || a.WaitMS > maxWaitMS:
		return badRequest("wait_ms is %d: give 0 to %d milliseconds", a.WaitMS, maxWaitMS)
	case a.TTLMS < minTTLMS || a.TTLMS > maxTTLMS:
		return badRequest("ttl_ms is %d: give %d to %d milliseconds, or leave it out", a.TTLMS, minTTLMS, maxTTLMS)
	}
	return nil
}

func (s secretRequest) check() error {
	if ttlOf(s.Secret) == 0 {
		return badRequest(`send {"secret": "..."} with the whole secret that acquire returned`)
	}
	return nil
}

func (acquireRequest) fields() string { return "wait_ms, ttl_ms, label, token" }
func (secretRequest) fields() string  { return "secret" }

// request is the body of a call.
type request interface {
	check() error
	fields() string // for the caller who got one wrong
}

// serveCall reads the body over the defaults in body, and answers with what call returns.
func serveCall[R request](w http.ResponseWriter, r *http.Request, suffix string, body R, call func(context.Context, string, R) (any, error)) {
	name, ok := lockName(r, suffix)
	if !ok {
		writeError(w, notALock())
		return
	}
	if err := readBody(w, r, &body); err != nil {
		writeError(w, err)
		return
	}
	result, err := call(r.Context(), name, body)
	if err != nil {
		writeError(w, err)
		return
	}
	answer(w, http.StatusOK, result)
}

// readBody refuses what it does not know: people write these requests by hand. It reads to the
// end, since only then does net/http notice a caller that hangs up.
func readBody[R request](w http.ResponseWriter, r *http.Request, body *R) error {
	text, err := io.ReadAll(io.LimitReader(r.Body, MaxRequestLine+1))
	switch {
	case err != nil:
		return badRequest("no complete body within %v: %v", helloTimeout, err).with(http.StatusRequestTimeout)
	case len(text) > MaxRequestLine:
		return badRequest("the body is too long: at most %d bytes are allowed", MaxRequestLine).with(http.StatusRequestEntityTooLarge)
	case r.URL.RawQuery != "":
		return badRequest("this call takes no query: send a JSON object as the body (fields: %s)", (*body).fields())
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(body); err != nil && !errors.Is(err, io.EOF) {
		return badRequest("the body must be a JSON object (fields: %s): %v", (*body).fields(), err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return badRequest("the body must be one JSON object, with nothing after it")
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // a wait may be longer than limitBody allows
	return (*body).check()
}

// acquire answers POST /v1/locks/{name}/acquire.
func (s *Server) acquire(ctx context.Context, name string, wish acquireRequest) (any, error) {
	// The caller has no secret yet, so a place in the next agent's queue would only be in the way.
	ctx, done, err := s.untilClosing(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	hello := Hello{Try: wish.WaitMS == 0, Label: wish.Label, Secret: newSecret(wish.TTLMS)}
	h, err := s.newTimed(name, hello.Secret, false, func() (Lease, error) {
		wait := ctx
		if !hello.Try {
			var cancel context.CancelFunc
			wait, cancel = context.WithTimeout(ctx, time.Duration(wish.WaitMS)*time.Millisecond)
			defer cancel()
		}
		return s.cfg.Node.Lock(wait, name, hello, nil)
	})
	if err != nil {
		return nil, s.refusal(err)
	}
	got := acquireAnswer{Secret: hello.Secret, Hold: h.lease.Hold()}
	if wish.Token {
		got.Token, err = h.token(ctx)
	}
	if err == nil {
		got.ValidMS, err = s.extend(h)
	}
	if err != nil {
		_ = h.release() // nobody has heard of it
		return nil, s.refusal(err)
	}
	return got, nil
}

// untilClosing returns a context that also ends when the server shuts down, which waits for done.
func (s *Server) untilClosing(ctx context.Context) (_ context.Context, done func(), err error) {
	admitted, err := s.admit(false)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(); admitted() }, nil
}

// refusal says why acquire failed.
func (s *Server) refusal(err error) *Error {
	failure := ErrorOf(err)
	switch {
	case s.isClosing():
		return errClosing()
	case failure.Code == CodeBusy: // nothing is wrong with the service
		return failure.with(http.StatusConflict)
	}
	return failure
}

// renew answers POST /v1/locks/{name}/renew.
func (s *Server) renew(ctx context.Context, name string, body secretRequest) (any, error) {
	h, err := s.findTimed(ctx, name, body.Secret)
	if err != nil {
		return nil, err
	}
	valid, err := s.extend(h)
	return renewAnswer{ValidMS: valid}, err
}

// release answers POST /v1/locks/{name}/release.
func (s *Server) release(ctx context.Context, name string, body secretRequest) (any, error) {
	h, err := s.findTimed(ctx, name, body.Secret)
	if err != nil {
		return nil, err
	}
	return releaseAnswer{Released: true}, h.release()
}
