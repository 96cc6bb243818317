package wire

import (
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// MayHaveLease reports whether an inspected holder may have the lease with the given ID. The ID of
// its request must match. The number of the lease must match too, unless the holder's node has not
// confirmed it, or the ID ends in ".0" and so names only the request.
func MayHaveLease(h *status.Holder, leaseID string) bool {
	number, sameRequest := strings.CutPrefix(leaseID, h.RequestID+".")
	numbered := h.Confirmed && number != "0"
	sameNumber := !numbered || h.LeaseID == leaseID
	return sameRequest && sameNumber
}
