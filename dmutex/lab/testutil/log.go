package testutil

import (
	"bytes"
	"strings"
	"sync"
	"testing"
)

// Log collects the output of a logger. Its methods are safe for concurrent use.
type Log struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

// Write implements [io.Writer].
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

// String returns everything that was written since the last call of Take.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// Take removes all lines from the log, and returns them without their timestamps.
func (l *Log) Take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := l.buf.String()
	l.buf.Reset()
	var lines []string
	for line := range strings.Lines(text) {
		_, rest, _ := strings.Cut(line, "level=")
		lines = append(lines, strings.TrimSpace(rest))
	}
	return lines
}

// WantLine fails the test unless exactly one line was logged and that line contains all texts.
func (l *Log) WantLine(t testing.TB, when string, texts ...string) {
	t.Helper()
	got := l.Take()
	ok := len(got) == 1
	for _, text := range texts {
		ok = ok && strings.Contains(got[0], text)
	}
	if !ok {
		t.Errorf("%s the log has %d lines, want one with %q:\n%s", when, len(got), texts, strings.Join(got, "\n"))
	}
}
