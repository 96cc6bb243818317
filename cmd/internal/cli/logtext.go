package cli

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"time"
	"unicode"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/transport/advice"
)

// logTimeFormat is RFC 3339 with milliseconds. The width is fixed so that log lines sort by time.
const logTimeFormat = "2006-01-02T15:04:05.000Z07:00"

// newQueuedLogger returns a logger that does not wait for who reads it, and what waits
// a moment for the last lines.
func newQueuedLogger(c *agentConfig, w io.Writer) (log *logrus.Logger, end func()) {
	log = newLogger(c, w)
	out := newOutlet(w)
	log.SetFormatter(&outletFormatter{Formatter: log.Formatter, out: out})
	log.SetOutput(io.Discard)
	return log, out.end
}

func newLogger(c *agentConfig, w io.Writer) *logrus.Logger {
	log := logrus.New()
	log.SetOutput(w)
	log.SetLevel(c.logLevel)
	if c.logFormat == "json" {
		log.SetFormatter(plainFormatter{&logrus.JSONFormatter{TimestampFormat: time.RFC3339Nano}})
	} else {
		log.SetFormatter(plainFormatter{&logrus.TextFormatter{
			FullTimestamp: true, TimestampFormat: logTimeFormat, ForceColors: isTerminal(w) && runtime.GOOS != "windows",
			DisableTimestamp: isJournal(w, os.Getenv), // which has its own
		}})
	}
	return log
}

// plainFormatter writes what would change a screen or break a line as escapes: names
// come from strangers too, and neither JSON nor colours keep all of it out.
type plainFormatter struct{ logrus.Formatter }

// Format implements logrus.Formatter.
func (f plainFormatter) Format(entry *logrus.Entry) ([]byte, error) {
	escaped := *entry
	escaped.Message = plainText(entry.Message)
	escaped.Data = make(logrus.Fields, len(entry.Data))
	for key, value := range entry.Data {
		switch v := value.(type) {
		case string:
			value = plainText(v)
		case error:
			value = plainText(advice.Add(v).Error())
		}
		escaped.Data[plainText(key)] = value
	}
	return f.Formatter.Format(&escaped)
}

// plainText returns text with all that is not printable, and what is no UTF-8, as Go
// writes it in strings.
func plainText(text string) string {
	plain := func(r rune) bool { return unicode.IsPrint(r) && r != unicode.ReplacementChar }
	if strings.IndexFunc(text, func(r rune) bool { return !plain(r) }) < 0 {
		return text
	}
	var b strings.Builder
	for i, r := range text {
		switch {
		case plain(r):
			b.WriteRune(r)
		case r == unicode.ReplacementChar:
			fmt.Fprintf(&b, `\x%02x`, text[i])
		default:
			quoted := fmt.Sprintf("%+q", r) // within single quotes
			b.WriteString(quoted[1 : len(quoted)-1])
		}
	}
	return b.String()
}
