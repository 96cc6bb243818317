package dmutex

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
)

var errNoStart = errors.New("cannot start")

func (f *flooded) Start(h transport.Handler) error {
	go func() {
		defer close(f.delivered)
		for range 2000 {
			h.Deliver(node.Message{})
		}
	}()
	synctest.Wait()
	return errNoStart
}

func (f *flooded) Close(context.Context) error {
	<-f.delivered
	return nil
}

func TestStandaloneNodeGrantsAtOnce(t *testing.T) {
	cfg := insecureConfig()
	cfg.Name, cfg.Role, cfg.Peers = "dev", RoleStandalone, []Peer{{Name: "dev"}}
	cfg.LeaseTTL = time.Minute // This is longer than any stall of a busy machine.
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer goleak.VerifyNone(t)
	defer n.Close(context.Background())
	ran := false
	err = n.Mutex("x").Do(t.Context(), func(ctx context.Context, _ *Lease) error {
		ran = ctx.Err() == nil
		return nil
	})
	if err != nil || !ran {
		t.Fatalf("Do: %v, ran %v, want nil and true", err, ran)
	}
}

func TestStartNamesThePortThatIsInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	cfg := insecureConfig()
	cfg.LeaseTTL = 3 * time.Second
	cfg.Name, cfg.Peers = "a", []Peer{{"a", l.Addr().String()}}
	if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("Start on a taken port: %v, want an error that names %v", err, l.Addr())
	}
}

func TestStartDoesNotChangeTheConfig(t *testing.T) {
	cfg := insecureConfig()
	cfg.LeaseTTL = time.Second
	peers := freePeers(t, 1)
	cfg.Name, cfg.Peers = "n01", peers
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(context.Background())
	if cfg.Listen != "" || cfg.Logger != nil || n.Status().Addr != peers[0].Addr {
		t.Errorf("config %+v, address %s; want the config as it was and %s", cfg, n.Status().Addr, peers[0].Addr)
	}
}

// flooded is a transport that fails to start after it has delivered many messages.
type flooded struct {
	transport.Transport
	delivered chan struct{}
}

func TestFailedStartReturnsWhileMessagesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := insecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, cfg.Peers = "a", []Peer{{"a", "a:1"}}
		cfg.inputs().Transport = &flooded{delivered: make(chan struct{})}
		cfg.inputs().NewMutex = testbed.NewMutex
		if _, err := Start(cfg); !errors.Is(err, errNoStart) {
			t.Errorf("Start: %v, want %v", err, errNoStart)
		}
	})
}
