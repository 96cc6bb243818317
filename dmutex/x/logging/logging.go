// Package logging writes a node's log to logrus or log/slog without ever blocking the node. It
// also names the fields of log lines, so that the library and the programs use the same names.
//
// This package is not covered by the compatibility promise.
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

	"github.com/treequorum/dmutex/transport/x/async"
)

// queueSize is the number of lines that can wait for a slow destination. Further lines are dropped
// and counted.
const queueSize = 256

// Logger writes lines on its own goroutine. Its methods are safe for concurrent use.
type Logger struct {
	node  string
	entry *logrus.Entry // the destination if the user chose logrus, or nil
	slog  *slog.Logger  // the destination if the user chose log/slog, or nil
	queue *async.Queue

	mu   sync.Mutex
	lost int // number of lines that were dropped since the last line that was queued
}

// New returns a Logger that adds the node's name to each line. At most one of toLogrus and toSlog
// may be set. If neither is set, the Logger discards everything. The caller must call Close.
func New(node string, toLogrus logrus.FieldLogger, toSlog *slog.Logger) *Logger {
	l := &Logger{node: node, slog: toSlog, queue: async.NewQueue(queueSize, time.Second)}
	if toLogrus != nil {
		l.entry = toLogrus.WithField(NodeKey, node)
	}
	return l
}

// Enabled reports whether the destination currently accepts lines of the given level.
func (l *Logger) Enabled(level logrus.Level) bool {
	if l.slog != nil {
		return l.slog.Enabled(context.Background(), bridge.Level(level).Level())
	}
	return l.entry != nil && l.entry.Logger != nil && l.entry.Logger.IsLevelEnabled(level)
}

// Log queues a line and takes ownership of fields. The line carries the given time, however slow
// the destination is.
func (l *Logger) Log(at time.Time, level logrus.Level, text string, fields logrus.Fields) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost > 0 {
		fields[LinesLostKey] = l.lost
	}
	if l.queue.Put(func() { l.write(at, level, text, fields) }) {
		l.lost = 0
	} else {
		l.lost++
	}
}

// NewLogrus returns a logger that passes its lines to l.
func (l *Logger) NewLogrus() *logrus.Logger {
	log := logrus.New()
	log.SetOutput(io.Discard)
	log.SetLevel(logrus.DebugLevel) // The level of the destination applies.
	log.SetFormatter(forwarder{l})
	return log
}

// forwarder queues each line of a logrus.Logger instead of formatting it.
type forwarder struct{ to *Logger }

// Format implements [logrus.Formatter]. It returns no text.
func (f forwarder) Format(e *logrus.Entry) ([]byte, error) {
	if f.to.Enabled(e.Level) {
		fields := logrus.Fields{}
		maps.Copy(fields, e.Data)
		f.to.Log(e.Time, e.Level, e.Message, fields)
	}
	return nil, nil
}

// Dropped returns the number of lines that were dropped because the destination was too slow.
func (l *Logger) Dropped() uint64 { return l.queue.Dropped() }

// Close waits for the queued lines, for one second at most.
func (l *Logger) Close() { l.queue.Close() }

// write passes a line to the destination, and may block. The hook that comes with logrus is not
// used for log/slog, because it emits the fields in random order.
func (l *Logger) write(at time.Time, level logrus.Level, text string, fields logrus.Fields) {
	switch {
	case !l.Enabled(level): // The level may have changed while the line was queued.
	case l.slog == nil:
		l.entry.WithTime(at).WithFields(fields).Log(level, text)
	default:
		fields[NodeKey] = l.node
		line := slog.NewRecord(at, bridge.Level(level).Level(), text, 0)
		for _, field := range slices.Sorted(maps.Keys(fields)) {
			line.Add(field, fields[field])
		}
		_ = l.slog.Handler().Handle(context.Background(), line) // Package slog ignores this error too.
	}
}
