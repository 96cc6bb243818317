package value

import (
	"slices"

	"github.com/treequorum/dmutex/node/internal/mutant"
)

// The functions in this file inject deliberate bugs, to test the checkers. They have no effect in
// production.

// mutateRead makes a writer treat the record that it has read as a finished write.
func (m *Machine) mutateRead(w *writer, promises []envelope) {
	differs := func(e envelope) bool {
		return !slices.EqualFunc(e.Records, promises[0].Records, func(a, b *Record) bool { return *a == *b })
	}
	if m.cfg.Mutants.Has(mutant.NoWriteBack) ||
		m.cfg.Mutants.Has(mutant.WriteBackIfDifferent) && !slices.ContainsFunc(promises, differs) {
		w.finished = true
	}
}

// mutateWrite reports whether a writer skips the write that makes an expiry permanent.
func (m *Machine) mutateWrite(w *writer) bool {
	if !m.cfg.Mutants.Has(mutant.ExpiryNotWritten) || *w.goal != (Value{}) || w.current.Data == "" {
		return false
	}
	v, known := m.liveValue(w.current.Value)
	return known && v == Value{}
}
