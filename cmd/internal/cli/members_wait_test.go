package cli

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/cmd/internal/cli/option"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestWaitForVotersEndsOnlyWhenTheChangeIsComplete(t *testing.T) {
	for _, c := range []struct {
		version uint64
		voters  []string
		members int
		name    string
		waits   string
	}{
		{0, []string{"a", "b"}, 2, "x", "has not joined"},
		{1, []string{"a", "b", "c"}, 3, "x", "the voters are a, b, c"},
		{2, []string{"a", "b"}, 3, "x", "leases may still rely"},
		{2, []string{"a", "b"}, 2, "a", "a is not ready"},
		{2, []string{"a", "b"}, 2, "x", ""},
		{3, []string{"a", "b"}, 2, "x", "configuration 3 has not settled"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(status.Node{
				Name: c.name, Reason: &status.Error{Message: "starting"}, Members: make([]status.Member, c.members),
				Membership: status.Membership{Configuration: c.version, Voters: c.voters, Role: status.RoleVoter, Settled: c.version < 3},
			})
		}))
		ctx, cancel := context.WithCancel(t.Context())
		err := awaitConditions(ctx, &conditions{voters: []string{"a", "b"}, wait: time.Hour}, &option.Agent{Addr: server.Listener.Addr().String()}, cancelOnWrite(cancel))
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
		err := awaitConditions(ctx, &conditions{voters: []string{"a"}, wait: time.Hour}, &option.Agent{Addr: addr}, cancelOnWrite(cancel))
		got, waited := exit.Of(err).Status, ctx.Err() != nil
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

func TestOKToStopSucceedsOnlyAfterAnExplicitYes(t *testing.T) {
	testsize.SkipUnlessFull(t)
	const (
		yes = `{"node":"a","ok_to_stop":true}`
		no  = `{"node":"a","why_not_stop":"b is down","peers":{"a":"127.0.0.1:1","b":"127.0.0.1:2","c":"127.0.0.1:3"}}`
		two = `{"node":"a","why_not_stop":"add a third member","peers":{"a":"a:1","b":"b:1"}}`
	)
	for _, c := range []struct {
		flags     string
		responses []string // The last one is repeated.
		status    int
		out, log  string
	}{
		{"", []string{yes}, 0, "a may stop: locks and values stay available without it\n", ""},
		{"", []string{no, yes}, exitUnavailable, "", "dmutex: a must not stop: b is down\n"},
		{"", []string{`{"node":"a"}`}, exitUnavailable, "", "a must not stop"},
		{"", []string{`{"node":"a","ok_to_stop":true`}, exitUnavailable, "", "dmutex: "},
		{"--json", []string{no}, exitUnavailable, `"ok_to_stop":false`, "a must not stop"},
		{"--json", []string{yes}, 0, `"ok_to_stop":true`, ""},
		{"--wait 1h", []string{no, yes}, 0, "a may stop", "dmutex: waiting: a must not stop: b is down\n"},
		{"--wait 1h", []string{two, yes}, exitUnavailable, "", "dmutex: a must not stop: add a third member\n"},
		{"--wait 1ns", []string{no}, exitUnavailable, "", "dmutex: gave up after 1ns: a must not stop: b is down\n"},
		{"--wait-for a,b --wait 0", []string{yes}, exitUnavailable, "", "has not joined"},
		{"--wait -1s", []string{yes}, exitUsage, "", "negative"},
		{"--watch", []string{yes}, exitUsage, "", "use --wait"},
		{"--api ADDR,127.0.0.1:1", []string{yes}, exitUsage, "", "about one agent"},
		{"--api 127.0.0.1:1", []string{yes}, exitUnavailable, "", "127.0.0.1:1"},
		{"--ok-to-stop=false --wait 1s", []string{yes}, exitUsage, "", "something to wait for"},
	} {
		var served atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, c.responses[min(int(served.Add(1)), len(c.responses))-1])
		}))
		args := strings.ReplaceAll("members --ok-to-stop --api ADDR "+c.flags, "ADDR", server.Listener.Addr().String())
		status, out, log := run(t, strings.Fields(args)...)
		shows := func(got, want string) bool {
			return strings.Contains(got, want) && strings.Count(got, "\n") == min(1, len(want))
		}
		if status != c.status || !shows(out, c.out) || !shows(log, c.log) {
			t.Errorf("%+v: got %d, %q and %q", c, status, out, log)
		}
		server.Close()
	}
}

func TestOKToStopWaitsUnlessAllNamesAreDeleted(t *testing.T) {
	lookup := func(_ context.Context, addr string) ([]netip.AddrPort, error) {
		if addr == "known" {
			return nil, nil
		}
		return nil, &net.DNSError{IsNotFound: addr == "deleted"}
	}
	for last, want := range map[string]bool{"known": true, "unanswered": true, "deleted": false} {
		node := status.Node{Peers: map[string]string{"a": "deleted", "b": "deleted", "c": last}}
		if got := maySpareLater(t.Context(), &node, lookup); got != want {
			t.Errorf("two names are deleted, and one is %s: got %t", last, got)
		}
	}
}

func TestOKToStopRefusesANameOfSeveralAgents(t *testing.T) {
	for ips, ok := range map[string]bool{"10.0.0.1": true, "10.0.0.1 fd00::1": true, "10.0.0.1 10.0.0.2": false, "fd00::1 fd00::2": false} {
		lookup := func(context.Context, string, string) (found []netip.Addr, _ error) {
			for ip := range strings.FieldsSeq(ips) {
				found = append(found, netip.MustParseAddr(ip))
			}
			return found, nil
		}
		agents := client.New(client.Config{Addr: "agents:1", Lookup: lookup})
		if err := requireOneAgent(t.Context(), agents, "agents:1"); (err == nil) != ok {
			t.Errorf("%s: got %v", ips, err)
		}
	}
}

func awaitConditions(ctx context.Context, c *conditions, access *option.Agent, log io.Writer) error {
	return await(ctx, c.wait, log, func(ctx context.Context) error { return c.check(ctx, access) })
}
