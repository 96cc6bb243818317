package dmutex

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/dmutex/lab/testutil"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/x/addrcache"
)

// withCode returns the problems that have a code.
func withCode(all []status.Problem, code string) []status.Problem {
	return slices.DeleteFunc(slices.Clone(all), func(p status.Problem) bool { return p.Code != code })
}

// The issuer fails for one member. Every status warns before that member's certificate expires.
func TestFailingRenewalIsInTheStatus(t *testing.T) {
	withPrograms(t, "renewal", func(t *testing.T, progs *tlsPrograms) {
		var failsFor atomic.Value
		progs.runMembers(func(name string) Credentials {
			return Certificates(progs.asking(func() (*tls.Certificate, error) {
				if failsFor.Load() == name {
					return nil, errors.New("the issuer is down")
				}
				return issueFor(progs.ca, name+".members.test", testca.ValidFor(10*time.Minute)), nil
			}), byDNSName)
		})
		want := func(count int) {
			t.Helper()
			for _, n := range progs.members() {
				c, _ := n.Inspect(t.Context())
				if len(withCode(c.Warnings, problem.RenewalFailed)) != count || strings.Count(c.Summary, "no valid certificate") != count {
					t.Errorf("%s is %s: %s; want %d warnings about the renewal", c.Name, c.Health, c.Summary, count)
				}
			}
			if got := snapshot(progs.members()[0]).Warnings; len(withCode(got, problem.RenewalFailed)) != count {
				t.Errorf("the metrics have %q, want %d", got, count)
			}
		}
		failsFor.Store(progs.members()[0].Name())
		time.Sleep(9 * time.Minute)
		want(1)
		failsFor.Store("")
		time.Sleep(time.Minute)
		want(0)
		progs.takeWarnings()
	})
}

// No node of this cluster has a logger.
func TestStatusHasTheProblemsOfOtherMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t, options{members: 3}).startEach(func(c *Config) { c.Logger = nil })
		defer cl.close()
		want := func(code, text string) {
			t.Helper()
			time.Sleep(3 * testTTL)
			c, _ := cl.node(1).Inspect(t.Context())
			if got := withCode(c.Warnings, code); (len(got) > 0) != (text != "") || !strings.Contains(c.Summary, text) {
				t.Errorf("got %q and %q, want %q", c.Summary, got, text)
			}
		}
		cl.net.SetCut("n02", "n03", true)
		want(problem.MemberDown, "n02 reports that n03 does not answer")
		cl.net.SetCut("n02", "n03", false)
		want(problem.MemberDown, "")
		cl.node(2).net.Deliver(node.Message{Type: node.MsgRequest, From: "x", To: "n02", FromIncarnation: node.Incarnation{Start: 1}, Timestamp: math.MaxInt64})
		want(problem.InvalidMessages, "n02 drops invalid messages")
		cl.start("x", func(c *Config) { c.Role, c.MaxClockDrift = RoleClient, 0.05 })
		want(problem.ClientMismatch, "x runs with other settings")
	})
}

// awaitProblem waits until the status of a node has a problem.
func awaitProblem(t *testing.T, n *Node, code string) {
	t.Helper()
	testutil.Eventually(t, "the problem "+code, func() bool { return len(withCode(n.Status().Warnings, code)) > 0 })
}

// The name server is too slow for the start, and then has a new address, which cannot be saved.
func TestProblemsWithSavedAddresses(t *testing.T) {
	t.Parallel()
	addr := freePeers(t, 1)[0].Addr
	_, port, _ := net.SplitHostPort(addr)
	dns := newNameServer(map[string]string{"h1.example": "127.0.0.1"})
	var moved atomic.Bool
	cfg := insecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.StateDir = "a", []Peer{{"a", "h1.example:" + port}}, t.TempDir()
	cfg.inputs().Disk = withFault(new(testbed.MemoryDisk), func(op, name string) error {
		return map[bool]error{true: syscall.EIO}[moved.Load() && op == "write" && strings.Contains(name, addrcache.File)]
	})
	cfg.inputs().Lookup = func(ctx context.Context, addr string) ([]netip.AddrPort, error) {
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < time.Second {
			return nil, context.DeadlineExceeded
		}
		return dns.lookup(ctx, addr)
	}
	n, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "the saved address", func() bool { return len(cfg.savedAddresses()[cfg.Peers[0].Addr]) > 0 })
	moved.Store(true)
	dns.hosts.Store(&map[string]string{"h1.example": "127.0.0.2"})
	n = restartNode(t, n, cfg)
	defer closeAll(t, []*Node{n})
	awaitProblem(t, n, problem.AddressMoved)
	awaitProblem(t, n, problem.AddressesUnsaved)
}

func TestIncidentsHaveCodes(t *testing.T) {
	for code, provoke := range map[string]func(*cluster){
		problem.JobTime: func(cl *cluster) {
			for _, period := range []string{"daily UTC", "daily Asia/Tokyo"} {
				_, _ = cl.at("a").Mutex("j").DoOnce(cl.t.Context(), Schedule{Period: period}, func(context.Context, *Lease) error { return nil })
			}
		},
		problem.HoldersOmitted: func(cl *cluster) {
			for i := range 2000 {
				lease := mustLock(cl.t, cl.at("a").Mutex(fmt.Sprint(i)))
				time.AfterFunc(testTTL, func() { _ = lease.Unlock() })
			}
		},
	} {
		runCluster(t, options{steps: "found a a, wait"}, func(t *testing.T, cl *cluster) {
			provoke(cl)
			if time.Sleep(2 * time.Minute); !strings.Contains(cl.log.String(), "reason="+code) {
				t.Errorf("the log lacks the code %s", code)
			}
		})
	}
}

// A firewall that drops packets looks like a dead host, and an embedded node may serve no API.
func TestErrorsOfAFirstStartNameTheCure(t *testing.T) {
	runCluster(t, options{steps: "run abc abc, wait"}, func(t *testing.T, cl *cluster) {
		wantError(t, cl.at("a").Ready(), ErrNotReady, "Node.Init")
		cl.do("cut a, wait")
		wantError(t, cl.at("a").Ready(), ErrNotReady, "no answer on TCP port ")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantError(t, cl.at("a").Init(ctx), ErrNoQuorum, "does not answer on TCP port ", "firewalls")
	})
}
