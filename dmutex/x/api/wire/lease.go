package wire

import (
	"strings"

	"github.com/treequorum/dmutex/dmutex/status"
)

// MayHaveLease reports whether an inspected holder may have the lease with the given ID. The ID of
// its request must match. The number of the lease must match too, if the holder's node has
// confirmed that number. An ID that ends in ".0" names only the request, and matches any number.
func MayHaveLease(h *status.Holder, leaseID string) bool {
	number, sameRequest := strings.CutPrefix(leaseID, h.RequestID+".")
	numbered := h.Confirmed && number != "0"
	sameNumber := !numbered || h.LeaseID == leaseID
	return sameRequest && sameNumber
}

// Only the HTTP API has these reasons for the end of a lease.
const (
	ReasonTTL    status.Reason = "ttl"    // The caller did not renew the lease in time.
	ReasonExited status.Reason = "exited" // The caller and its command have exited.
)

// ClientProtocol is the protocol name that dmutex's own clients offer in the TLS handshake (ALPN),
// after "http/1.1". An agent never selects it, but does not queue such a handshake behind those of
// other programs.
const ClientProtocol = "dmutex-client"
