package lock

import (
	"slices"
	"testing"
)

// A lock may have a name that looks like a flag.
func TestLockNamesThatBeginWithADash(t *testing.T) {
	for _, test := range []struct {
		args    []string // the arguments after the first --
		command []string
	}{
		{[]string{"-x"}, nil},
		{[]string{"-x", "--", "true"}, []string{"true"}},
		{[]string{"-x", "--", "sh", "-c", "--", "x"}, []string{"sh", "-c", "--", "x"}},
	} {
		var o options
		if err := o.arguments(test.args, 0); err != nil || o.subject() != "-x" || !slices.Equal(o.command, test.command) {
			t.Errorf("lock -- %q: name %q, command %q, %v; want -x and %q", test.args, o.names, o.command, err, test.command)
		}
	}
}
