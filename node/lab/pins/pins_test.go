package pins

import (
	"fmt"
	"regexp"
	"testing"
)

// recorder collects the errors of a check.
type recorder struct {
	testing.TB

	errors string
}

func (r *recorder) Error(args ...any) { r.errors += fmt.Sprintln(args...) }

func TestPinsAreOnlyAdded(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, step := range []struct {
		add     string
		current Set
		want    string
	}{
		{"", Set{"a": 1}, `^a has no pin.*\n$`},
		{"1", Set{"a": 1, "b": "x = y"}, `^$`},
		{"", Set{"a": 1, "b": "x = y"}, `^$`},
		{"1", Set{"a": 2, "c": 3}, `^a has changed from 1 to 2.*\nb is gone.*\n$`},
		{"", Set{"a": 1, "b": "x = y", "c": 3}, `^$`},
	} {
		t.Setenv(variable, step.add)
		r := &recorder{TB: t}
		Check(r, step.current)
		if !regexp.MustCompile(step.want).MatchString(r.errors) {
			t.Errorf("%v: got %q, want %s", step.current, r.errors, step.want)
		}
	}
}
