package server

import (
	"crypto/rand"
	"crypto/subtle"
	"sync/atomic"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// leaseSet is a name for the leases that a call of POST /v1/renew has listed. It spares the next calls their
// secrets and their results, but each lease is still renewed and reported by the usual rules. A lease is in at
// most one set, so the memory of all sets is bounded by the number of leases.
type leaseSet struct {
	name   string
	leases atomic.Pointer[[]*lease] // It is nil once the set has ended.
}

func newLeaseSet(leases []*lease) *leaseSet {
	set := &leaseSet{name: rand.Text()}
	set.leases.Store(&leases)
	return set
}

// moveTo ends the set of a lease, and puts the lease into another one, which may be nil. The caller must hold l.mu.
func (l *lease) moveTo(set *leaseSet) {
	if l.hold.set != nil {
		l.hold.set.leases.Store(nil)
	}
	l.hold.set = set
}

// findSet returns the set of a lease and its leases, or nil unless that set has the name and has not ended.
func (s *Server) findSet(first wire.LeaseKey, name string) (*leaseSet, []*lease) {
	l, err := s.leases.find(ticketOf(first.Lock, first.Secret))
	if err != nil {
		return nil, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	set := l.hold.set
	if set == nil || subtle.ConstantTimeCompare([]byte(set.name), []byte(name)) == 0 {
		return nil, nil
	}
	if leases := set.leases.Load(); leases != nil {
		return set, *leases
	}
	return nil, nil
}

// commonResult returns a result that holds for all leases, or nil if one has news, or would lose more than
// tolerance of its validity by it.
func commonResult(results []wire.Renewal, tolerance time.Duration) *wire.LeaseResponse {
	first := results[0].Lease
	if first == nil {
		return nil
	}
	common := wire.LeaseResponse{
		ValidMS:     first.ValidMS,
		ExtensionMS: first.ExtensionMS,
		TTLMS:       first.TTLMS,
		Resumable:   first.Resumable,
	}
	var longest int64
	for _, result := range results {
		if result.Lease == nil {
			return nil
		}
		own := *result.Lease
		longest = max(longest, own.ValidMS)
		common.ValidMS = min(common.ValidMS, own.ValidMS)
		common.ExtensionMS = min(common.ExtensionMS, own.ExtensionMS)
		own.ID, own.Slot, own.Token, own.ValidMS, own.ExtensionMS = "", 0, 0, common.ValidMS, common.ExtensionMS
		if own != common {
			return nil
		}
	}
	if milliseconds(longest-common.ValidMS) > tolerance {
		return nil
	}
	return &common
}
