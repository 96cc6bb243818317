package dmutex

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"

	"github.com/sirupsen/logrus"
	bridge "github.com/sirupsen/logrus/hooks/slog"
)

// forwardTo returns a logger that passes all lines on, whatever their level: slog's may change at any time.
func forwardTo(to *slog.Logger) *logrus.Logger {
	log := logrus.New()
	log.SetOutput(io.Discard)
	log.SetLevel(logrus.DebugLevel)
	log.AddHook(slogHook{to})
	return log
}

// slogHook sorts the fields of a line; the hook that comes with logrus shuffles them.
type slogHook struct{ to *slog.Logger }

// Levels implements logrus.Hook.
func (slogHook) Levels() []logrus.Level { return logrus.AllLevels }

// Fire implements logrus.Hook.
func (h slogHook) Fire(e *logrus.Entry) error {
	if h.wants(e.Level) {
		line := slog.NewRecord(e.Time, bridge.Level(e.Level).Level(), e.Message, 0)
		for _, field := range slices.Sorted(maps.Keys(e.Data)) {
			line.Add(field, e.Data[field])
		}
		_ = h.to.Handler().Handle(context.Background(), line) // as slog does; logrus would print it
	}
	return nil
}

func (h slogHook) wants(level logrus.Level) bool {
	return h.to.Enabled(context.Background(), bridge.Level(level).Level())
}
