package agent

import (
	"io"
	"maps"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/dmutex/x/logging"
	"github.com/treequorum/dmutex/transport/x/advice"
)

// logTimeFormat is RFC 3339 with milliseconds. The width is fixed so that log lines sort by time.
const logTimeFormat = "2006-01-02T15:04:05.000Z07:00"

// newLogger returns a logger that writes to w in the configured format.
func newLogger(c *config, w io.Writer) *logrus.Logger {
	var formatter logrus.Formatter = &logrus.JSONFormatter{TimestampFormat: time.RFC3339Nano}
	if c.logFormat != "json" {
		formatter = &logrus.TextFormatter{
			FullTimestamp:    true,
			TimestampFormat:  logTimeFormat,
			ForceColors:      console.IsTerminal(w) && runtime.GOOS != "windows",
			DisableTimestamp: isJournal(w), // The journal records the time itself.
		}
	}
	if isJournal(w) {
		formatter = journalFormatter{formatter}
	}
	log := logrus.New()
	log.SetOutput(w)
	log.SetLevel(c.logLevel)
	log.SetFormatter(escapingFormatter{formatter})
	return log
}

// newAsyncLogger is like newLogger, but the logger never waits for w. The returned function waits
// briefly for the last lines.
func newAsyncLogger(c *config, w io.Writer) (log *logrus.Logger, closeLog func()) {
	log = newLogger(c, w)
	out := console.NewAsyncWriter(w)
	log.SetFormatter(&asyncFormatter{Formatter: log.Formatter, out: out})
	log.SetOutput(io.Discard)
	return log, out.Close
}

// journalFormatter begins each line with its priority, which the journal removes; see sd-daemon(3).
type journalFormatter struct{ logrus.Formatter }

// Format implements [logrus.Formatter].
func (f journalFormatter) Format(entry *logrus.Entry) ([]byte, error) {
	priorities := [...]string{logrus.ErrorLevel: "<3>", logrus.WarnLevel: "<4>", logrus.InfoLevel: "<6>", "<7>"}
	line, err := f.Formatter.Format(entry)
	return append([]byte(priorities[min(max(entry.Level, logrus.ErrorLevel), logrus.DebugLevel)]), line...), err
}

// escapingFormatter escapes unprintable characters, and adds advice to errors. Log lines can
// contain names from unauthenticated peers, and the formatters of logrus do not escape all such
// characters.
type escapingFormatter struct{ logrus.Formatter }

// Format implements [logrus.Formatter].
func (f escapingFormatter) Format(entry *logrus.Entry) ([]byte, error) {
	escaped := *entry
	escaped.Message = console.Escape(entry.Message)
	escaped.Data = make(logrus.Fields, len(entry.Data))
	for key, value := range entry.Data {
		switch v := value.(type) {
		case string:
			value = console.Escape(v)
		case error:
			value = console.Escape(advice.Add(v).Error())
		}
		escaped.Data[console.Escape(key)] = value
	}
	return f.Formatter.Format(&escaped)
}

// asyncFormatter queues each line itself instead of returning it to the logger. That way it learns
// which lines are dropped, and can report their number in the next line.
type asyncFormatter struct {
	logrus.Formatter
	out     *console.AsyncWriter
	dropped atomic.Int64 // the number of lines that were dropped since the last queued line
}

// Format implements [logrus.Formatter]. It returns no text.
func (f *asyncFormatter) Format(entry *logrus.Entry) ([]byte, error) {
	dropped := f.dropped.Swap(0)
	if dropped > 0 {
		annotated := *entry
		annotated.Data = maps.Clone(entry.Data)
		// The node counts the lines that its own log queue has dropped.
		byNode, _ := entry.Data[logging.LinesLostKey].(int)
		annotated.Data[logging.LinesLostKey] = dropped + int64(byNode)
		entry = &annotated
	}
	line, err := f.Formatter.Format(entry)
	if err != nil || !f.out.TryWrite(line) {
		f.dropped.Add(dropped + 1)
	}
	return nil, err
}
