package dmutex

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
)

// flooded is a transport that fails to start after a peer has sent many messages.
type flooded struct {
	transport.Transport
	delivered chan struct{}
}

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

// A node that cannot start says so, however much its peers have sent it meanwhile.
func TestStartThatFailsReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultLANConfig()
		cfg.Name, cfg.Peers = "a", []Peer{{"a", "a:1"}}
		cfg.hooks.Transport = &flooded{delivered: make(chan struct{})}
		cfg.hooks.NewMutex = newPausable
		if _, err := Start(cfg); !errors.Is(err, errNoStart) {
			t.Errorf("Start: %v, want %v", err, errNoStart)
		}
	})
}
