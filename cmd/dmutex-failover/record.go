package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// record is a backend that stores the addresses of one service. Both methods must return when ctx
// ends.
type record interface {
	// read returns the current contents of the record.
	read(ctx context.Context) (recordContents, error)
	// write applies one change. If the backend supports conditional writes, write fails when the
	// record differs from previous.
	write(ctx context.Context, previous recordContents, c change, token uint64) error
}

// recordContents is what a record contained when it was read.
type recordContents struct {
	addrs []netip.Addr
	ttl   time.Duration
	token uint64 // The fencing token of the last write, or zero if it is unknown.
}

func (r recordContents) has(addr netip.Addr) bool { return slices.Contains(r.addrs, addr) }

// read reads the record with a timeout. An empty record is an error: the sites never remove the
// last address, and a misspelled name must not create a new record.
func (s *service) read(ctx context.Context) (recordContents, error) {
	ctx, cancel := context.WithTimeout(ctx, opTimeout)
	defer cancel()
	current, err := s.record.read(ctx)
	if err == nil && len(current.addrs) == 0 {
		err = errors.New("the record does not exist: " +
			"check its name, or create the record by hand, even if a wildcard covers the name")
	}
	if err != nil {
		return current, fmt.Errorf("read the %s record: %w", s.recordType(), err)
	}
	return current, nil
}
