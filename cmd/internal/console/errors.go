package console

import (
	"errors"
	"io"
	"strings"

	"github.com/treequorum/dmutex/transport/advice"
)

// Prefix begins every error message of the program. The errors of the library already have it.
const Prefix = "dmutex: "

// TrimPrefixes removes the library's prefix from the text of an error and of the errors it wraps.
func TrimPrefixes(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(text, Prefix), ": "+Prefix, ": ")
}

// SplitErrors returns the errors that [errors.Join] has combined in err, at any depth. It returns
// nil if err is nil.
func SplitErrors(err error) []error {
	if err == nil {
		return nil
	}
	var joined interface {
		error
		Unwrap() []error
	}
	// fmt.Errorf with several %w verbs also wraps a list, but its text is one sentence.
	if !errors.As(err, &joined) || errors.Join(joined.Unwrap()...).Error() != err.Error() {
		return []error{err}
	}
	var errs []error
	for _, part := range joined.Unwrap() {
		errs = append(errs, SplitErrors(part)...)
	}
	return errs
}

// Messages returns the text of each error in err. A text has no prefix, and includes advice if
// there is any. The result is never nil.
func Messages(err error) []string {
	texts := []string{}
	for _, part := range SplitErrors(err) {
		texts = append(texts, TrimPrefixes(advice.Add(part).Error()))
	}
	return texts
}

// PrintError prints each error in err on its own line. It blocks for [FlushTimeout] at most, so
// that a program can exit even if nothing reads w.
func PrintError(w io.Writer, err error) {
	var text strings.Builder
	for _, message := range Messages(err) {
		for line := range strings.Lines(message) {
			text.WriteString(Prefix + Escape(TrimPrefixes(strings.TrimSpace(line))) + "\n")
		}
	}
	out := NewAsyncWriter(w)
	out.TryWrite([]byte(text.String()))
	out.Close()
}
