package console

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestEscapeChangesOnlyUnprintableText(t *testing.T) {
	for text, want := range map[string]string{
		`ü 日本 "quoted" \ it's`: `ü 日本 "quoted" \ it's`,
		"a\x1b[2J\xff\u202e\n": `a\x1b[2J\xff\u202e\n`,
	} {
		if got := Escape(text); got != want {
			t.Errorf("Escape(%q) = %s, want %s", text, got, want)
		}
	}
}

// slowWriter delays each write.
type slowWriter struct{ bytes.Buffer }

func (w *slowWriter) Write(p []byte) (int, error) {
	time.Sleep(FlushTimeout / 4)
	return w.Buffer.Write(p)
}

func TestEachErrorIsPrintedOnItsOwnLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w slowWriter
		PrintError(&w, fmt.Errorf("cannot start: %w", errors.Join(errors.New("dmutex: one"), errors.New("two"))))
		if got, want := w.String(), "dmutex: cannot start: one\ndmutex: two\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
