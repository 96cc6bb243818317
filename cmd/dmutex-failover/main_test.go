package main

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestEmptySitesNameTheFlagThatFoundsTheirCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1})
		cluster.Wipe("n01")
		node, err := cluster.Restart("n01")
		must(t, err)
		time.Sleep(5 * time.Second)
		var output strings.Builder
		log := slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{ReplaceAttr: nameInitFlag}))
		log.Warn(node.Status().Reason, "error", node.Ready())
		if text := output.String(); strings.Count(text, "dmutex-failover -init") != 2 || strings.Contains(text, "dmutex init") {
			t.Errorf("got %s, want that the message and the error name only the flag", text)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		must(t, foundCluster(ctx, nil, node, log))
		if ctx.Err() != nil || node.Status().Membership.Version != 1 {
			t.Errorf("got %+v and %v, want a prompt return with a new cluster", node.Status().Membership, ctx.Err())
		}
	})
}
