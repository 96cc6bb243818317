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

func TestWaitForVotersGivesUpOnlyIfTLSFailsWithEveryAgent(t *testing.T) {
	var plain [2]string
	for i := range plain {
		server := httptest.NewServer(http.NotFoundHandler())
		defer server.Close()
		plain[i] = "https://" + server.Listener.Addr().String()
	}
	const down = "https://127.0.0.1:1"
	for addr, want := range map[string]int{
		plain[0]:                  exitUsage,
		plain[0] + "," + plain[1]: exitUsage,
		plain[0] + "," + down:     exitUnavailable,
		down + "," + plain[0]:     exitUnavailable,
	} {
		ctx, cancel := context.WithCancel(t.Context())
		err := awaitVoters(ctx, apiAccess{addr: addr}, []string{"a"}, cancelOnWrite(cancel))
		got, waited := exitOf(err).status, ctx.Err() != nil
		if got != want || waited != (want == exitUnavailable) || !strings.Contains(err.Error(), "does not use TLS") {
			t.Errorf("%s: got the status %d and %q (waited: %v), want the status %d and the TLS error", addr, got, err, waited, want)
		}
	}
}

// cancelOnWrite ends a wait as soon as it logs its reason.
type cancelOnWrite context.CancelFunc

func (cancel cancelOnWrite) Write(b []byte) (int, error) {
	cancel()
	return len(b), nil
}
