package console

import (
	"io"
	"strings"

	"github.com/treequorum/dmutex/transport/x/advice"
)

// Messages returns the text of each error in err. A text has no prefix, and includes advice if
// there is any. The result is never nil.
func Messages(err error) []string {
	texts := []string{}
	for _, part := range advice.Split(err) {
		texts = append(texts, advice.TrimPrefixes(advice.Add(part).Error()))
	}
	return texts
}

// PrintError prints each error in err on its own line. It blocks for [FlushTimeout] at most, so
// that a program can exit even if nothing reads w.
func PrintError(w io.Writer, err error) {
	var text strings.Builder
	for _, message := range Messages(err) {
		for line := range strings.Lines(message) {
			text.WriteString(advice.Prefix + Escape(advice.TrimPrefixes(strings.TrimSpace(line))) + "\n")
		}
	}
	out := NewAsyncWriter(w)
	out.TryWrite([]byte(text.String()))
	out.Close()
}
