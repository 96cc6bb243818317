package cli

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/api"
)

func TestRefusedCallerBacksOffAndOutlastsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &holder{o: &lockOptions{}, began: time.Now()}
		tries := 0
		for ; time.Since(h.began) < 5*time.Second; tries++ {
			h.heard = time.Now()
			if err := h.another(t.Context(), failedError(&api.Error{Code: api.CodeOverloaded})); err != nil {
				t.Fatal(err)
			}
		}
		if tries != 10 {
			t.Errorf("got %d tries in 5s, want 10", tries)
		}
		if err := h.another(t.Context(), &api.UnreachableError{Err: io.EOF}); err != nil {
			t.Errorf("got %v while the agent restarts, want another try", err)
		}
	})
}

// The client remembers where the agent has moved, so a waiter must not replace it for each try.
func TestAllRequestsUseOneClient(t *testing.T) {
	access := apiAccess{addr: "agent.example:1"}
	if first, second := access.client(), access.client(); first != second {
		t.Error("got two clients, want one")
	}
}
