package lock

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/keygen"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/leaseclock"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// A late renewal explains a loss only if the work had to stop before the deadline that it
// threatened. It does not matter how long the command then took to exit.
func TestLateRenewalIsForgotten(t *testing.T) {
	testsize.LeaveToCI(t)
	t.Parallel()
	token := keygen.NewSecret()
	cluster := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1})
	if err := cluster.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	handler, err := dmutexhttp.NewHandler(cluster.Node(cluster.Names()[0]), dmutexhttp.Options{Tokens: []string{token}})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(handler)
	defer server.Close()
	lease, err := client.New(client.Config{Addr: server.Listener.Addr().String(), Token: token}).Lock(t.Context(), "a", client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lease.Unlock(t.Context()) }()
	warned := &commandLease{acquired: lease, warnedDeadline: leaseclock.Now()}
	for offset, want := range map[time.Duration]string{time.Second: "the members answered too late", 0: "the agent did not answer"} {
		if got := warned.lossReason(warned.warnedDeadline - offset); !strings.Contains(got, want) {
			t.Errorf("%v before the deadline: got %q, want %q", offset, got, want)
		}
	}
}
