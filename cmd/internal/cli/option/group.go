package option

import (
	"cmp"

	"github.com/spf13/pflag"
)

const (
	// groupAnnotation is the annotation of a flag that has the title of its group.
	groupAnnotation = "group"
	// AgentGroup is the group of the flags with which a command reaches its agent. It comes last.
	AgentGroup = "Agent"
)

// Group lists the named flags, which must exist, in the help under a title.
func Group(flags *pflag.FlagSet, title string, names ...string) {
	for _, name := range names {
		flags.Lookup(name).Annotations = map[string][]string{groupAnnotation: {title}}
	}
}

// GroupOf returns the title under which the help lists a flag, or "" if the help omits the flag.
func GroupOf(flag *pflag.Flag) string { return cmp.Or(flag.Annotations[groupAnnotation]...) }
