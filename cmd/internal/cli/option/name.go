package option

import (
	"strings"
	"unicode"

	"github.com/treequorum/dmutex/cmd/internal/cli/exit"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/x/names"
)

// CheckName validates a name as the agent would, so that a mistake is reported even if no agent is
// running.
func CheckName(what, text string, least, most int) error {
	if err := names.Check(what, text, least, most); err != nil {
		return exit.Usagef("%w", err)
	}
	return nil
}

// labelWords is the number of words of a command line that other nodes see. Later arguments may be
// secret.
const labelWords = 3

// Label turns the first words of a command line into a valid label.
func Label(words []string) string {
	text := strings.ToValidUTF8(strings.Join(words[:min(len(words), labelWords)], " "), "")
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, text)
	// The limit may split the last character.
	return strings.ToValidUTF8(text[:min(len(text), dmutex.MaxLabelBytes)], "")
}
