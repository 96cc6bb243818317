package agent

import (
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/console"
)

func TestTextLogHasRFC3339Times(t *testing.T) {
	var out strings.Builder
	at := time.Date(2026, time.March, 4, 5, 6, 7, 80_000_000, time.FixedZone("", 3600))
	newLogger(&config{logLevel: logrus.InfoLevel, logFormat: "text"}, &out).WithTime(at).Info("hello")
	if want := `time="2026-03-04T05:06:07.080+01:00" `; !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, want the prefix %q", out.String(), want)
	}
}

func TestLogLinesArePrintable(t *testing.T) {
	const hostile = "a\nlevel=error\r\x00\x1b[2J\u009b2J\xff\xfe\xe2\x82\u202e\u2066\u2028\t\x7f"
	for _, format := range []string{"text", "json", "color"} {
		var out strings.Builder
		log := newLogger(&config{logLevel: logrus.InfoLevel, logFormat: format}, &out)
		if format == "color" {
			log.SetFormatter(escapingFormatter{&logrus.TextFormatter{ForceColors: true}})
		}
		log.WithFields(logrus.Fields{"peer": hostile, hostile: 1}).WithError(errors.New(hostile)).Warn(hostile)
		line := strings.TrimSuffix(out.String(), "\n")
		if format == "color" {
			line = strings.NewReplacer("\x1b[33m", "", "\x1b[0m", "").Replace(line)
		}
		if strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }) {
			t.Errorf("%s: got %q, want only printable characters", format, line)
		}
	}
}

// An unread log does not block the agent. A later line reports how many lines were dropped.
func TestLogDoesNotWaitForItsReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		log, end := newAsyncLogger(&config{logLevel: logrus.InfoLevel, logFormat: "json"}, w)
		const more = 10
		log.Info("line")
		synctest.Wait() // The first line is being written, and the queue is empty.
		for range console.QueueSize + more {
			log.Info("line")
		}
		decoder := json.NewDecoder(r)
		next := func() (line struct {
			Lost int `json:"lines_lost"`
		},
		) {
			if err := decoder.Decode(&line); err != nil {
				t.Fatal(err)
			}
			return line
		}
		for range console.QueueSize + 1 {
			if line := next(); line.Lost != 0 {
				t.Fatalf("a line from before the loss says that %d are lost", line.Lost)
			}
		}
		log.WithField("lines_lost", 5).Info("one that the library lost lines before")
		if line := next(); line.Lost != more+5 {
			t.Errorf("lines_lost is %d, want %d", line.Lost, more+5)
		}
		log.Info("line")
		if line := next(); line.Lost != 0 {
			t.Errorf("lines_lost is reported twice: %d", line.Lost)
		}
		log.Info("nobody reads this")
		began := time.Now()
		end()
		if took := time.Since(began); took != console.FlushTimeout {
			t.Errorf("the end took %v, want %v", took, console.FlushTimeout)
		}
		log.Info("after the end")
		_ = r.Close()
	})
}
