package proxy

import "context"

// WithoutCleanRestart returns a Target for a process whose leases no later process resumes. It
// saves no lease when it closes, and offers none that an earlier process has saved. Its callers
// outlive the process, so it grants no lock unless the next process waits for their leases to
// expire.
func WithoutCleanRestart(n Target) Target { return withoutCleanRestart{n} }

type withoutCleanRestart struct{ Target }

// Lock implements [Target].
func (n withoutCleanRestart) Lock(ctx context.Context, r Request) (Lease, error) {
	if err := n.CheckStartupWait(); err != nil {
		return nil, err
	}
	r.Ticket = ""
	return n.Target.Lock(ctx, r)
}

// Unclaimed implements [Target].
func (withoutCleanRestart) Unclaimed() []Unclaimed { return nil }

// Suspends implements [Target].
func (withoutCleanRestart) Suspends() bool { return false }
