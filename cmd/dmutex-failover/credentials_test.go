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
	cfg := dmutex.Config{Name: "a", Cluster: "dmutex"}
	if err := cfg.LoadCredentials(dir); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		hangups := make(chan os.Signal)
		go reloadCredentials(t.Context(), cfg.TLS, hangups, slog.New(slog.NewTextHandler(&log, nil)))
		for _, step := range [][2]string{{first + strings.Repeat("2", 32), "reloaded"}, {"short", "nothing has changed"}} {
			write(step[0])
			hangups <- syscall.SIGHUP
			synctest.Wait()
			if got := cfg.TLS.Fingerprints(); len(got) != 2 || !strings.Contains(log.String(), step[1]) {
				t.Errorf("got the secrets %s and the log %q, want two secrets and %q", got, log.String(), step[1])
			}
		}
	})
}
