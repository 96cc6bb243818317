package dmutex_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/internal/hidden"
	"github.com/treequorum/dmutex/dmutex/lab/rig"
	"github.com/treequorum/dmutex/dmutex/lab/testbed"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/x/async"
)

func TestListenerIsAlwaysClosed(t *testing.T) {
	notADir := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notADir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	peers := []dmutex.Peer{{Name: "a", Addr: "127.0.0.1:1"}}
	for name, cfg := range map[string]dmutex.Config{
		"invalid":      {},
		"failed start": {Peers: peers, Credentials: dmutex.Insecure(), StateDir: notADir},
		"client":       {Peers: peers, Credentials: dmutex.Insecure(), Name: "x", Role: dmutex.RoleClient},
		"standalone":   {Role: dmutex.RoleStandalone},
	} {
		listener := &rig.QueueListener{Conns: make(chan net.Conn), Closed: make(chan struct{})}
		cfg.Listener = listener
		if n, err := dmutex.Start(cfg); err == nil {
			rig.CloseAll(t, []*dmutex.Node{n})
		}
		if !async.IsClosed(listener.Closed) {
			t.Errorf("%s: the listener is open", name)
		}
	}
}

func TestMisusedListenerIsExplained(t *testing.T) {
	rig.WithPrograms(t, "it uses TLS", func(t *testing.T, progs *rig.TLSPrograms) {
		progs.Run(dmutex.Config{Credentials: rig.ProgramSecret(), Listener: tls.NewListener(progs.Listen(progs.Peers[0].Addr), progs.Static("web.test"))})
		progs.Run(dmutex.Config{Credentials: rig.ProgramSecret(), Listener: progs.Listen(progs.Peers[1].Addr)})
		time.Sleep(time.Second)
		if got := progs.TakeWarnings(); !strings.Contains(got, "the listener uses TLS itself") {
			t.Errorf("got the warnings\n%s", got)
		}
	})
	rig.WithPrograms(t, "the program has closed it", func(t *testing.T, progs *rig.TLSPrograms) {
		closed := rig.ListenOnLoopback(t)
		_ = closed.Close()
		progs.Run(dmutex.Config{Name: "n0", Credentials: rig.ProgramSecret(), Listener: closed})
		time.Sleep(time.Second)
		if got := progs.TakeWarnings(); !strings.Contains(got, "cannot accept connections") {
			t.Errorf("got the warnings\n%s", got)
		}
	})
}

// The default port is also that of memberlist, which the program may run itself.
func TestPortThatTheProgramHasTakenIsExplained(t *testing.T) {
	for name, c := range map[string]struct{ program, own string }{
		"the default port": {fmt.Sprint("127.0.0.1:", dmutex.DefaultPort), "127.0.0.1"},
		"another port":     {"127.0.0.1:0", "127.0.0.1"},
		"IPv6":             {"[::1]:0", "[::1]"},
	} {
		t.Run(name, func(t *testing.T) {
			taken, err := net.Listen("tcp", c.program)
			if err != nil {
				t.Skip("the program cannot listen: ", err)
			}
			defer taken.Close()
			own := fmt.Sprint(c.own, ":", taken.Addr().(*net.TCPAddr).Port)
			cfg := dmutex.Config{Peers: []dmutex.Peer{{Name: "a", Addr: own}}, NoStateDir: true, Credentials: rig.ProgramSecret()}
			warnings, _ := cfg.Check(t.Context())
			_, err = dmutex.Start(cfg)
			for _, text := range []string{fmt.Sprint(err), fmt.Sprint(warnings)} {
				if !strings.Contains(text, own+" already has a listener, in this process or") || strings.Contains(text, "agent") {
					t.Errorf("got %q, want the address, and no blame for an agent", text)
				}
			}
		})
	}
}

func TestMemberWaitsForItsAddress(t *testing.T) {
	const missing = "waits for its address 10.0.0.1:1, which its machine does not have"
	for _, delay := range []time.Duration{8 * time.Second, 2 * time.Minute} {
		rig.WithPrograms(t, delay.String(), func(t *testing.T, progs *rig.TLSPrograms) {
			progs.Peers = progs.Peers[:2]
			var up atomic.Bool
			late := progs.Run(progs.WithLateAddress(&up))
			time.Sleep(delay)
			if err := late.Ready(); !errors.Is(err, dmutex.ErrNotReady) || !strings.Contains(err.Error(), missing) {
				t.Errorf("Ready: %v, want %q", err, missing)
			}
			if got := progs.TakeWarnings(); strings.Contains(got, "warning this node "+missing) != (delay > 10*time.Second) {
				t.Errorf("got the warnings\n%s", got)
			}
			up.Store(true)
			other := progs.Run(dmutex.Config{Credentials: rig.ProgramSecret(), Listener: progs.Listen(progs.Peers[1].Addr)})
			time.Sleep(rig.ProgramsStart)
			rig.MustUnlock(t, rig.MustLock(t, other.Mutex("x")))
			if err := late.Ready(); err != nil {
				t.Error(err)
			}
		})
	}
	rig.WithPrograms(t, "a copy of a member's configuration", func(t *testing.T, progs *rig.TLSPrograms) {
		progs.RunMembers(func(string) dmutex.Credentials { return rig.ProgramSecret() })
		lease := rig.MustLock(t, progs.Members()[0].Mutex("leader"))
		clone := progs.Run(progs.WithLateAddress(new(atomic.Bool)))
		_, err := clone.Mutex("x", dmutex.WithMaxWait(time.Minute)).Lock(t.Context())
		if err == nil || !strings.Contains(err.Error(), missing) {
			t.Errorf("the copy has got %v, want %q", err, missing)
		}
		if err := errors.Join(lease.Unlock(), progs.Members()[0].Err()); err != nil {
			t.Errorf("the real member has got %v", err)
		}
	})
}

// The test assumes that this machine has no address in 192.0.2.0/24 or 2001:db8::/32.
func TestSecondProcessFailsWhileTheFirstWaitsForItsAddress(t *testing.T) {
	if runtime.GOOS != "linux" || os.Getenv("USES_MACOS_FILES") != "" { // .ci/macos sets the variable.
		t.Skip("only Linux reserves the port of a missing address")
	}
	for _, host := range []string{"192.0.2.1", "[2001:db8::1]"} {
		t.Run(host, func(t *testing.T) {
			cfg := dmutex.Config{Name: "a", Peers: []dmutex.Peer{{Name: "a", Addr: host + ":0"}}, NoStateDir: true, Credentials: rig.ProgramSecret()}
			if warnings, _ := cfg.Check(t.Context()); !strings.Contains(fmt.Sprint(warnings), "which its machine does not have") {
				t.Errorf("Check warns %q", warnings)
			}
			first, err := dmutex.Start(cfg)
			if errors.Is(err, syscall.EAFNOSUPPORT) {
				t.Skip(err)
			} else if err != nil {
				t.Fatal(err)
			}
			defer rig.CloseAll(t, []*dmutex.Node{first})
			cfg.Listen, cfg.StateDir, cfg.NoStateDir = first.Status().Addr, filepath.Join(t.TempDir(), "state"), false
			if strings.HasSuffix(cfg.Listen, ":0") {
				t.Fatalf("the first process has the address %s, so it has not reserved a port", cfg.Listen)
			}
			if _, err := dmutex.Start(cfg); !errors.Is(err, transport.ErrPortTaken) {
				t.Errorf("the second process has got %v", err)
			}
			if _, err := os.Stat(cfg.StateDir); err == nil {
				t.Error("the second process has touched its state directory")
			}
		})
	}
}

var errNoStart = errors.New("cannot start")

func (f *flooded) Start(h transport.Handler) error {
	go func() {
		defer close(f.delivered)
		for range 2000 {
			h.Deliver(node.Message{})
		}
	}()
	synctest.Wait()
	return errNoStart
}

func (f *flooded) Close(context.Context) error {
	<-f.delivered
	return nil
}

func TestStandaloneNodeGrantsAtOnce(t *testing.T) {
	cfg := rig.InsecureConfig()
	cfg.Name, cfg.Role, cfg.Peers = "dev", dmutex.RoleStandalone, []dmutex.Peer{{Name: "dev"}}
	cfg.LeaseTTL = time.Minute // This is longer than any stall of a busy machine.
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer goleak.VerifyNone(t)
	defer n.Close(context.Background())
	ran := false
	err = n.Mutex("x").Do(t.Context(), func(ctx context.Context, _ *dmutex.Lease) error {
		ran = ctx.Err() == nil
		return nil
	})
	if err != nil || !ran {
		t.Fatalf("Do: %v, ran %v, want nil and true", err, ran)
	}
}

func TestStartNamesThePortThatIsInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	cfg := rig.InsecureConfig()
	cfg.LeaseTTL = 3 * time.Second
	cfg.Name, cfg.Peers, cfg.NoStateDir = "a", []dmutex.Peer{{Name: "a", Addr: l.Addr().String()}}, true
	if _, err := dmutex.Start(cfg); err == nil || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("Start on a taken port: %v, want an error that names %v", err, l.Addr())
	}
}

func TestStartDoesNotChangeTheConfig(t *testing.T) {
	cfg := rig.InsecureConfig()
	cfg.LeaseTTL = time.Second
	peers := rig.FreePeers(t, 1)
	cfg.Name, cfg.Peers, cfg.NoStateDir = "n01", peers, true
	n, err := dmutex.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(context.Background())
	if cfg.Listen != "" || cfg.Logger != nil || n.Status().Addr != peers[0].Addr {
		t.Errorf("config %+v, address %s; want the config as it was and %s", cfg, n.Status().Addr, peers[0].Addr)
	}
}

// flooded is a transport that fails to start after it has delivered many messages.
type flooded struct {
	transport.Transport
	delivered chan struct{}
}

func TestFailedStartReturnsWhileMessagesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := rig.InsecureConfig()
		cfg.LeaseTTL = 3 * time.Second
		cfg.Name, cfg.Peers, cfg.NoStateDir = "a", []dmutex.Peer{{Name: "a", Addr: "a:1"}}, true
		hidden.Pointer(&cfg).Transport = &flooded{delivered: make(chan struct{})}
		hidden.Pointer(&cfg).NewMutex = testbed.NewMutex
		if _, err := dmutex.Start(cfg); !errors.Is(err, errNoStart) {
			t.Errorf("Start: %v, want %v", err, errNoStart)
		}
	})
}
