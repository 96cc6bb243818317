package server

import (
	"context"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// initTimeout bounds POST /v1/init. A caller that vanishes without closing its connection
// therefore cannot leave founding turned on.
const initTimeout = 2 * time.Second

// found lets the node found a cluster, and returns its status if it then knows one.
func (s *Server) found(ctx context.Context, _ string, request *wire.InitRequest) (any, error) {
	// Round strips the monotonic reading, so the deadline also passes while the machine sleeps.
	deadline := time.Now().Add(initTimeout).Round(0)
	if !request.Before.IsZero() && request.Before.Before(deadline) {
		deadline = request.Before
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if err := s.cfg.Node.Init(ctx); err != nil {
		return nil, err
	}
	return s.getStatus(ctx, nil, "")
}
