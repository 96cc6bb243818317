// Package logging writes a node's log to logrus or log/slog without ever blocking the node.
package logging

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sirupsen/logrus"
	bridge "github.com/sirupsen/logrus/hooks/slog"

	"github.com/treequorum/dmutex/dmutex/logfield"
	"github.com/treequorum/dmutex/transport/async"
)

// queueSize is the number of lines that can wait for a slow destination. Further lines are dropped
// and counted.
const queueSize = 256

// Logger writes lines on its own goroutine. Its methods are safe for concurrent use.
type Logger struct {
	entry *logrus.Entry // nil if nothing is logged
	slog  *slog.Logger  // the final destination, if the user chose log/slog
	queue *async.Queue

	mu   sync.Mutex
	lost int // number of lines that were dropped since the last line that was queued
}

// New returns a Logger that adds the node's name to each line. At most one of toLogrus and toSlog
// may be set. If neither is set, the Logger discards everything. The caller must call Close.
func New(node string, toLogrus logrus.FieldLogger, toSlog *slog.Logger) *Logger {
	l := &Logger{slog: toSlog, queue: async.NewQueue(queueSize, time.Second)}
	if toSlog != nil {
		toLogrus = forwardTo(toSlog)
	}
	if toLogrus != nil {
		l.entry = toLogrus.WithField(logfield.Node, node)
	}
	return l
}

// Enabled reports whether the destination currently accepts lines of the given level.
func (l *Logger) Enabled(level logrus.Level) bool {
	if l.entry == nil || l.entry.Logger == nil {
		return false
	}
	return l.entry.Logger.IsLevelEnabled(level) && (l.slog == nil || slogHook{l.slog}.enabled(level))
}

// Log queues a line and takes ownership of fields. The line carries the given time, however slow
// the destination is.
func (l *Logger) Log(at time.Time, level logrus.Level, text string, fields logrus.Fields) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost > 0 {
		fields[logfield.LinesLost] = l.lost
	}
	if l.queue.Put(func() { l.entry.WithTime(at).WithFields(fields).Log(level, text) }) {
		l.lost = 0
	} else {
		l.lost++
	}
}

// Dropped returns the number of lines that were dropped because the destination was too slow.
func (l *Logger) Dropped() uint64 { return l.queue.Dropped() }

// Close waits for the queued lines, for one second at most.
func (l *Logger) Close() { l.queue.Close() }

// forwardTo returns a logrus logger that forwards lines of all levels, because the level of a
// slog.Logger can change at any time.
func forwardTo(to *slog.Logger) *logrus.Logger {
	log := logrus.New()
	log.SetOutput(io.Discard)
	log.SetLevel(logrus.DebugLevel)
	log.AddHook(slogHook{to})
	return log
}

// slogHook forwards lines with their fields sorted. The hook that comes with logrus emits the
// fields in random order.
type slogHook struct{ to *slog.Logger }

// Levels implements logrus.Hook.
func (slogHook) Levels() []logrus.Level { return logrus.AllLevels }

// Fire implements logrus.Hook.
func (h slogHook) Fire(e *logrus.Entry) error {
	if h.enabled(e.Level) {
		line := slog.NewRecord(e.Time, bridge.Level(e.Level).Level(), e.Message, 0)
		for _, field := range slices.Sorted(maps.Keys(e.Data)) {
			line.Add(field, e.Data[field])
		}
		// Like slog itself, ignore the error. Logrus would print it to standard error.
		_ = h.to.Handler().Handle(context.Background(), line)
	}
	return nil
}

func (h slogHook) enabled(level logrus.Level) bool {
	return h.to.Enabled(context.Background(), bridge.Level(level).Level())
}
