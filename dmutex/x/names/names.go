// Package names checks names and labels in the same way as the members do.
//
// This package is not covered by the compatibility promise of package dmutex.
package names

import (
	"fmt"

	"github.com/treequorum/dmutex/transport"
)

// Check applies the rules for names and labels to a text that has not reached a node yet. The
// text must have between least and most bytes. It must be valid UTF-8 without control characters
// or invisible characters. The error begins with what, and explains how to correct the text.
func Check(what, text string, least, most int) error {
	if problem := transport.CheckText(text, least, most); problem != "" {
		return fmt.Errorf("%s %s", what, problem)
	}
	return nil
}
