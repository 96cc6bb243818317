//go:build slow

package dmutex

import (
	"strings"
	"testing"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/internal/testutil"
)

// One member becomes three, one of these moves, and then it leaves: with TLS and gossip, and without a warning.
func TestSetPeersOverTCP(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	ca, peers, log, out := newTestCA(t), freePeers(t, 4), logrus.New(), new(testutil.Log)
	log.SetOutput(out)
	log.SetLevel(logrus.WarnLevel)
	var nodes []*Node
	defer func() { closeAll(t, nodes) }()
	start := func(name string, peers []Peer) *Node {
		cfg := DefaultLocalConfig()
		cfg.Name, cfg.Peers, cfg.LeaseTTL, cfg.Logger = name, peers, ttl, log
		secure(t, ca, &cfg)
		n, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, n)
		return n
	}
	a := start("n01", peers[:1])
	lease := mustLock(t, a.Mutex("held"))
	b, c := start("n02", peers[:3]), start("n03", peers[:3])
	testutil.Eventually(t, "the new members", func() bool { return b.Ready() == nil && c.Ready() == nil })
	defer takeTurns(t, testutil.Patience, a, b)()
	setPeersOn(t, peers[:3], a)
	closeAll(t, []*Node{c})
	peers[2].Addr = peers[3].Addr
	c = start("n03", peers[:3])
	setPeersOn(t, peers[:3], a, b)
	setPeersOn(t, peers[:2], a, b)
	closeAll(t, []*Node{c})
	testutil.Eventually(t, "n03 to be forgotten", func() bool { return spelled(a) == "n01n02" && !a.net.gossip.Member("n03").Alive })
	mustUnlock(t, lease)
	for _, line := range out.Take() {
		if !strings.Contains(line, "member does not answer") { // so it seems on a busy machine; TestWordsOfAChange sees to that one
			t.Errorf("want no warning: %s", line)
		}
	}
}
