package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/pins"
)

// namedLease is a lease that has only an ID.
type namedLease struct{ proxy.Lease }

func (namedLease) ID() string { return "n1.1.2.3.4" }

// Callers and checkpoints keep these hashes while their agent is upgraded.
func TestFormatsArePinned(t *testing.T) {
	caller := status.Caller{Host: "h", Node: "n", RequestID: "r", Label: "l", PID: 1, Slot: 2, Shared: true}
	pins.Check(t, pins.Set{
		"ticket":             ticketOf("lock", "secret~suffix"),
		"value secret":       derive("lock", "secret"),
		"suffix of a secret": (&lease{name: "lock", ticket: "ticket", held: namedLease{}}).secretSuffix(),
		"index of holders":   indexOf([]status.Holder{{Caller: caller}}),
	})
}

// A caller of a later version may send a field that changes the meaning of its call.
func TestUnknownFieldIsRefusedWithTheVersion(t *testing.T) {
	request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(`{"zone": "eu"}`))
	err := readBody(httptest.NewRecorder(), request, maxBodyBytes, new(wire.AcquireRequest), nil)
	if want := `"zone" is unknown to this agent, which runs dmutex ` + proxy.Version(); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
