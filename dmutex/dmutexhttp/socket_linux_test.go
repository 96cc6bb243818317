package dmutexhttp_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutexhttp"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

func TestPortTakesOrdersOnlyWithoutASocket(t *testing.T) {
	for _, hasSocket := range []bool{true, false} {
		addrs := freeport.Addrs(t, 2)
		node, err := dmutex.Start(dmutex.Config{
			Name:        "a",
			Peers:       []dmutex.Peer{{Name: "a", Addr: addrs[0]}},
			Credentials: dmutex.Secret(strings.Repeat("0123456789abcdef", 4)),
			NoStateDir:  true,
			LeaseTTL:    200 * time.Millisecond,
		})
		if err != nil {
			t.Fatal(err)
		}
		api := addrs[1]
		if hasSocket {
			api += "," + t.TempDir() + "/s"
		}
		served := make(chan error, 1)
		go func() { served <- dmutexhttp.ListenAndServe(api, node) }()
		if err := lockAt(t, api); err != nil {
			t.Errorf("%s: %v", api, err)
		}
		if err := lockAt(t, addrs[1]); errors.Is(err, status.CodePermissionDenied) != hasSocket {
			t.Errorf("%s: a lock through the port returns %v", api, err)
		}
		warnings := node.Status().Warnings
		if slices.ContainsFunc(warnings, func(p status.Problem) bool { return p.Code == problem.NoSocket }) == hasSocket {
			t.Errorf("%s: the warnings are %v", api, warnings)
		}
		if err := node.Close(t.Context()); err != nil || !errors.Is(<-served, dmutex.ErrClosed) {
			t.Errorf("%s: the API has not closed with the node: %v", api, err)
		}
	}
}

func lockAt(t *testing.T, addr string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	locks, err := dmutex.Connect(dmutex.Remote{Addr: addr})
	if err != nil {
		return err
	}
	lease, err := locks.Mutex("x").Lock(ctx)
	if err == nil {
		_ = lease.Unlock() // A stalled machine may have let the short lease expire.
	}
	return errors.Join(err, locks.Close(ctx))
}
