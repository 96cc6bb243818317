package console

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// NearestFlag returns the flag whose name is most similar to text, or "" if none is similar.
// It borrows the algorithm with which cobra suggests commands.
func NearestFlag(flags *pflag.FlagSet, text string) string {
	const maxLength = 64 // The comparison takes quadratic time.
	if text == "" || len(text) > maxLength {
		return ""
	}
	for i := 1; i < len(text); i++ { // The algorithm counts swapped letters as two edits.
		if flag := flags.Lookup(text[:i-1] + text[i:i+1] + text[i-1:i] + text[i+1:]); flag != nil && !flag.Hidden {
			return flag.Name
		}
	}
	var names cobra.Command
	flags.VisitAll(func(flag *pflag.Flag) {
		names.AddCommand(&cobra.Command{Use: flag.Name, Hidden: flag.Hidden, Run: func(*cobra.Command, []string) {}})
	})
	for edits := range max(1, len(text)/3) { // More edits could turn a short word into any other.
		names.SuggestionsMinimumDistance = edits + 1
		if near := names.SuggestionsFor(text); len(near) > 0 {
			return near[0]
		}
	}
	return ""
}
