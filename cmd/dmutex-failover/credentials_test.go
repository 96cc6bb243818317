package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestHangupReloadsTheSecret(t *testing.T) {
	dir := t.TempDir()
	write := func(text string) {
		if err := os.WriteFile(filepath.Join(dir, "secret"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	first := strings.Repeat("1", 32) + "\n"
	write(first)
	synctest.Test(t, func(t *testing.T) {
		node := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1, Config: func(string) dmutex.Config {
			return dmutex.Config{Credentials: dmutex.KeyDir(dir)}
		}}).Node("n01")
		var log strings.Builder
		hangups := make(chan os.Signal)
		go reloadCredentials(t.Context(), node, dir, hangups, slog.New(slog.NewTextHandler(&log, nil)))
		for _, step := range [][2]string{{first + strings.Repeat("2", 32), "reloaded"}, {"short", "nothing has changed"}} {
			write(step[0])
			hangups <- syscall.SIGHUP
			synctest.Wait()
			if got := node.Status().Secrets; len(got) != 2 || !strings.Contains(log.String(), step[1]) {
				t.Errorf("got the secrets %s and the log %q, want two secrets and %q", got, log.String(), step[1])
			}
		}
	})
}
