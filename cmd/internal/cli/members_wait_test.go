package cli

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/status"
)

func TestWaitForVotersEndsOnlyWhenTheChangeIsComplete(t *testing.T) {
	for _, c := range []struct {
		version uint64
		voters  []string
		members int
		waits   string
	}{
		{0, []string{"a", "b"}, 2, "has not joined"},
		{1, []string{"a", "b", "c"}, 3, "the voters are a, b, c"},
		{2, []string{"a", "b"}, 3, "leases may still rely"},
		{2, []string{"a", "b"}, 2, ""},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(status.Node{
				Version: status.Version, Members: make([]status.Member, c.members), Membership: status.Membership{Version: c.version, Voters: c.voters},
			})
		}))
		ctx, cancel := context.WithCancel(t.Context())
		err := awaitVoters(ctx, apiAccess{addr: server.Listener.Addr().String()}, []string{"a", "b"}, cancelOnWrite(cancel))
		if (err == nil) != (c.waits == "") || err != nil && (ctx.Err() == nil || !strings.Contains(err.Error(), c.waits)) {
			t.Errorf("%+v: got %v", c, err)
		}
		server.Close()
	}
	if status, _, stderr := run(t, "members", "--wait-for", ""); status != exitUsage {
		t.Errorf("without names: status %d, %s", status, stderr)
	}
}

func TestWaitForVotersDoesNotRetryATLSError(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := awaitVoters(ctx, apiAccess{addr: "https://" + server.Listener.Addr().String()}, []string{"a"}, cancelOnWrite(cancel))
	if got := exitOf(err).status; got != exitUsage || ctx.Err() != nil {
		t.Errorf("got the status %d and %q, want the status %d without a wait", got, err, exitUsage)
	}
}

// cancelOnWrite ends a wait as soon as it logs its reason.
type cancelOnWrite context.CancelFunc

func (cancel cancelOnWrite) Write(b []byte) (int, error) {
	cancel()
	return len(b), nil
}
