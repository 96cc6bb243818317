package proxy

import "context"

// WithoutSuccessor returns a Node for a process whose leases no later process resumes. It saves no
// lease when it closes, and offers none that an earlier process has saved. Its callers outlive the
// process, so it grants no lock unless the next process waits for their leases to expire.
func WithoutSuccessor(n Target) Target { return withoutSuccessor{n} }

type withoutSuccessor struct{ Target }

// Lock implements [Target].
func (n withoutSuccessor) Lock(ctx context.Context, r Request) (Lease, error) {
	if err := n.CheckStartupWait(); err != nil {
		return nil, err
	}
	r.Ticket = ""
	return n.Target.Lock(ctx, r)
}

// Unclaimed implements [Target].
func (withoutSuccessor) Unclaimed() []Unclaimed { return nil }

// Suspends implements [Target].
func (withoutSuccessor) Suspends() bool { return false }
