package stories

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestSlogReceivesTheLinesOfItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var level slog.LevelVar
		cfg := dmutex.Config{Credentials: dmutex.Insecure()}
		cfg.LeaseTTL = 3 * time.Second
		cfg.Slog = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: &level}))
		n := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1, Config: func(string) dmutex.Config { return cfg }}).Node("n01")
		_ = n.Mutex("quiet", dmutex.WithMaxHold(time.Second)).Do(t.Context(), workForAMinute)
		level.Set(slog.LevelDebug)
		time.Sleep(cfg.LeaseTTL)
		_ = n.Mutex("loud").Do(t.Context(), workForAMinute)
		_ = n.Close(context.Background())
		for line, want := range map[string]int{
			`level=WARN msg="lock was lost" held=1s host=n01 lease_id=\S+ lock=quiet node=n01 reason=overdue request_id=\S+\n`: 1,
			`level=DEBUG .* lock=quiet`:                        0,
			`level=DEBUG msg="released the lock" .* lock=loud`: 1,
		} {
			if got := len(regexp.MustCompile(line).FindAllString(log.String(), -1)); got != want {
				t.Errorf("%d lines like %s, want %d:\n%s", got, line, want, &log)
			}
		}
		cfg.Logger = logrus.New()
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "two loggers") {
			t.Errorf("with both loggers: %v", err)
		}
	})
}
