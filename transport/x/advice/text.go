package advice

import (
	"errors"
	"strings"
)

// Prefix begins every error message of the library and of the program.
const Prefix = "dmutex: "

// TrimPrefixes removes [Prefix] from the text of an error and of the errors that it wraps.
func TrimPrefixes(text string) string {
	return strings.ReplaceAll(strings.TrimPrefix(text, Prefix), ": "+Prefix, ": ")
}

// Split returns the errors that [errors.Join] has combined in err, at any depth. It returns nil if
// err is nil.
func Split(err error) []error {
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
		errs = append(errs, Split(part)...)
	}
	return errs
}
