package dmutex

import (
	"testing"

	"github.com/treequorum/dmutex/transport/mtls"
)

// The public constant is a literal, so that the documentation and docs/reference/api.txt show its
// value.
func TestALPNIsTheProtocolOfTheTransport(t *testing.T) {
	if ALPN != mtls.Protocol {
		t.Errorf("ALPN is %q, but nodes offer %q", ALPN, mtls.Protocol)
	}
}
