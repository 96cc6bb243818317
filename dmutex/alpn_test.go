package dmutex

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/mtls"
)

// The public constant is a literal, so that the documentation and docs/reference/api.txt show its
// value.
func TestALPNIsTheProtocolOfTheTransport(t *testing.T) {
	if ALPN != mtls.Protocol {
		t.Errorf("ALPN is %q, but nodes offer %q", ALPN, mtls.Protocol)
	}
}

// When a peer has moved and its host name still resolves to the old address, another node may
// answer there. The peer then counts as silent, and not as misconfigured.
func TestAnotherNodeAtAPeersAddressIsNotAMismatch(t *testing.T) {
	for _, test := range []struct {
		kind transport.MismatchKind
		want error
	}{{transport.MismatchName, ErrNoQuorum}, {transport.MismatchCluster, ErrConfigMismatch}} {
		synctest.Test(t, func(t *testing.T) {
			cl := newCluster(t, options{members: 3, noStateDirs: true})
			defer cl.close()
			n := cl.start("n01", nil)
			time.Sleep(2 * n.cfg.LeaseTTL) // Wait until the startup wait is over.
			for _, name := range []string{"n02", "n03"} {
				n.net.PeerMismatch(transport.MismatchError{Kind: test.kind, Peer: name})
			}
			synctest.Wait()
			if err := n.Ready(); !errors.Is(err, test.want) {
				t.Errorf("%v differs: Ready returned %v, want %v", test.kind, err, test.want)
			}
		})
	}
}
