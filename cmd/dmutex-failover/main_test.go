package main

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestEmptySitesNameTheFlagThatFoundsTheirCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "log")
		output, err := os.Create(path)
		must(t, err)
		defer output.Close()
		log := slog.New(slog.NewTextHandler(output, &slog.HandlerOptions{ReplaceAttr: nameInitFlag}))
		cluster := dmutextest.NewMemory(t, dmutextest.Options{
			Nodes:  1,
			Config: func(string) dmutex.Config { return dmutex.Config{Slog: log} },
		})
		cluster.Wipe("n01")
		node, err := cluster.Restart("n01")
		must(t, err)
		time.Sleep(6 * time.Minute)
		text, _ := os.ReadFile(path)
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, "dmutex init") && !strings.Contains(line, "dmutex-failover -init") {
				t.Errorf("this line does not name the flag: %s", line)
			}
		}
		if strings.Count(string(text), "dmutex-failover -init") < 2 {
			t.Errorf("got %s, want a notice and a warning that name the flag", text)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		must(t, foundCluster(ctx, nil, node, log))
		if ctx.Err() != nil || node.Status().Membership.Configuration != 1 {
			t.Errorf("got %+v and %v, want a prompt return with a new cluster", node.Status().Membership, ctx.Err())
		}
	})
}
