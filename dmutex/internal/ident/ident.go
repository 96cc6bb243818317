// Package ident formats and parses the IDs of requests and leases. An ID is the same in the logs,
// events and inspections of all nodes, and is never reused.
package ident

import (
	"math"
	"strconv"
	"strings"

	"github.com/treequorum/dmutex/node"
)

// numbers is the count of hexadecimal numbers at the end of a lease ID.
const numbers = 4

// maxBytes bounds the length of a lease ID: a node name, and each number with its dot.
const maxBytes = 128 + numbers*17

// Request formats the ID of a request that the named node made, as NODE.START.RANDOM.COUNTER. It
// returns an empty string for the zero ID.
func Request(name string, id node.RequestID) string {
	if id.IsZero() {
		return ""
	}
	return format(name, uint64(id.Incarnation.Start), id.Incarnation.Random, id.Counter)
}

// Lease identifies one lease. Several callers of a node can acquire a lock in turn through the same
// request, so the request alone is not enough.
type Lease struct {
	Node    string
	Request node.RequestID
	Call    node.CallID // Zero stands for the first lease of the request.
}

// String formats the ID as the request's ID, a dot, and the number of the call.
func (l Lease) String() string {
	return format(l.Node, uint64(l.Request.Incarnation.Start), l.Request.Incarnation.Random, l.Request.Counter,
		uint64(l.Call))
}

// RequestID formats the ID of the lease's request.
func (l Lease) RequestID() string { return Request(l.Node, l.Request) }

func format(name string, values ...uint64) string {
	text := append(make([]byte, 0, maxBytes), name...)
	for _, v := range values {
		text = strconv.AppendUint(append(text, '.'), v, 16)
	}
	return string(text)
}

// ParseLease is the inverse of [Lease.String]. It reads the numbers from the end, because the name
// of a node may contain dots.
func ParseLease(text string) (l Lease, ok bool) {
	parts := strings.Split(text, ".")
	first := len(parts) - numbers
	if len(text) > maxBytes || first < 1 {
		return Lease{}, false
	}
	var values [numbers]uint64
	for i, part := range parts[first:] {
		v, err := strconv.ParseUint(part, 16, 64)
		if err != nil {
			return Lease{}, false
		}
		values[i] = v
	}
	l = Lease{Node: strings.Join(parts[:first], "."), Call: node.CallID(values[3])}
	l.Request = node.RequestID{
		Incarnation: node.Incarnation{Start: int64(values[0]), Random: values[1]},
		Counter:     values[2],
	}
	return l, l.Node != "" && values[0] <= math.MaxInt64
}
