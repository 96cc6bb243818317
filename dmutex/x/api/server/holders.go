package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/share"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file implements the long poll for the holders of a lock.

// defaultPollMS is how long a poll waits for a change if it has an index but no wait_ms.
const defaultPollMS = 60_000

// indexOf returns a digest of the holders. Unlike a counter, it has the same meaning on every
// agent, and after a restart.
func indexOf(holders []status.Holder) string {
	digest := sha256.New()
	for i := range holders {
		h := &holders[i]
		fmt.Fprintf(digest, "%q %q %q %q %d %d %v\n", h.Host, h.Node, h.RequestID, h.Label, h.PID, h.Slot, h.Shared)
	}
	return fmt.Sprintf("%.12x", digest.Sum(nil))
}

// getHolders serves GET /v1/locks/{name}/holders.
func (s *Server) getHolders(w http.ResponseWriter, r *http.Request, name string) {
	prefix := auth.CallerOf(r.Context()).Scope.Prefix
	index, waitMS, err := parseHoldersQuery(r)
	if err == nil {
		err = s.leases.takeSpareConn(prefix)
	}
	if err != nil {
		writeError(w, err)
		return
	}
	defer s.leases.freeSpareConn(prefix)
	// The call may block for longer than limitBody allows.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	response, err := s.awaitHolders(r.Context(), name, index, pollTime(r.Context(), waitMS))
	if err != nil {
		writeError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, response)
}

// awaitHolders returns the holders of a lock as soon as their index differs from the given one, or
// when wait has passed. It fails if the holders are still unknown after inspectTimeout.
func (s *Server) awaitHolders(
	ctx context.Context,
	name, index string,
	wait time.Duration,
) (*wire.HoldersResponse, error) {
	from := auth.CallerOf(ctx)
	free, err := s.pools.watches.Take(share.Claim{Prefix: from.Scope.Prefix, Lock: name, Units: 1})
	if err != nil {
		return nil, err
	}
	defer free()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-s.closing:
			cancel(errClosing())
		case <-from.Validity.Revoked():
			cancel(auth.UnauthorizedError())
		case <-ctx.Done():
		}
	}()
	firstReport := time.AfterFunc(inspectTimeout, func() { cancel(errMembersTooSlow()) })
	defer firstReport.Stop()
	holders, err := s.cfg.Node.AwaitHolders(ctx, name, wait, func(holders []status.Holder) bool {
		firstReport.Stop()
		return indexOf(holders) != index
	})
	if err != nil {
		return nil, err
	}
	return &wire.HoldersResponse{Lock: name, Index: indexOf(holders), Holders: holders}, nil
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
			return "", 0, badRequest("the parameter %.20q is invalid: "+
				"use index=INDEX from the previous response, and optionally wait_ms=MILLISECONDS",
				key+"="+values[0])
		}
	}
	return index, waitMS, validateWait("wait_ms", waitMS)
}
