package admission

import (
	"fmt"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/explain"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

// Overloaded returns the error of a call that has waited in vain behind too many other calls. The
// lock may be empty.
func Overloaded(lock string) *status.Error {
	what := "overloaded"
	if lock != "" {
		what = fmt.Sprintf("overloaded: lock %q", lock)
	}
	e := status.CodeOverloaded.Errorf("%s: %s; wait longer, or make fewer calls at a time", what, explain.Overload)
	e.Problem = problem.Overloaded
	e.Lock = lock
	e.Overloaded = true
	return e
}
