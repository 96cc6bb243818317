package testutil

import "testing"

// errorCounter counts the errors of a test instead of failing it.
type errorCounter struct {
	testing.TB
	errors int
}

func (c *errorCounter) Errorf(string, ...any) { c.errors++ }

func TestResourceReportsOverlaps(t *testing.T) {
	// A lowercase letter enters the resource, and the uppercase letter leaves it.
	for steps, want := range map[string]int{"aAbBaA": 0, "abAB": 1, "abBcCA": 2, "abABcC": 1} {
		counter := &errorCounter{TB: t}
		r := NewResource(counter)
		leave := make(map[rune]func())
		for _, step := range steps {
			if step >= 'a' {
				leave[step-'a'+'A'] = r.Enter(string(step))
			} else {
				leave[step]()
			}
		}
		if counter.errors != want {
			t.Errorf("%s: %d errors, want %d", steps, counter.errors, want)
		}
	}
}
