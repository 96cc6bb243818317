package fleet_test

import (
	"context"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/cli"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

func TestMain(m *testing.M) {
	if os.Getenv(fleet.ProgramVariable) != "" {
		os.Exit(cli.Main())
	}
	os.Exit(m.Run())
}

func TestKilledMemberRestartsAtItsAddress(t *testing.T) {
	testsize.SkipUnlessFull(t)
	t.Setenv("DMUTEX_CONFIG", "/there/is/no/such/file") // The agents must not inherit this setting.
	stall.Try(t, func(t testing.TB) {
		f := fleet.NewForTest(t, fleet.Config{
			Members: fleet.Names(3), Others: []string{"client"},
			Flags: func(name string) []string {
				if name == "client" {
					return []string{"--client"}
				}
				return []string{"--ttl", "1s"}
			},
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		lock := func(agent string) {
			t.Helper()
			p, err := f.Run(f.Command("lock", "--api", f.API(agent), "job", "--", os.Args[0], "--version"))
			if err != nil {
				t.Fatal(err)
			}
			if status := p.Status(); status != 0 {
				fleet.Reporter(t, status).Errorf("lock at %s: status %d: %s", agent, status, p.Stderr())
			}
		}
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(f.StartAll(ctx))
		must(f.Start(ctx, "client"))
		must(f.AwaitReady(ctx, "n1", "n2", "n3", "client"))
		lock("client")
		must(f.Kill("n2"))
		if err := f.Check("n2"); err == nil || f.Check("n1") != nil {
			t.Errorf("n2 was killed, and n1 was not: %v, %v", err, f.Check("n1"))
		}
		must(f.Start(ctx, "n2"))
		must(f.AwaitReady(ctx, "n2"))
		lock("n2")
		must(f.Shutdown(ctx, "client"))
	})
}

func TestStartAllChoosesNewPortsIfOneIsTaken(t *testing.T) {
	for what, port := range map[string]func(*fleet.Fleet) string{
		"API":     func(f *fleet.Fleet) string { return f.API("n1") },
		"members": func(f *fleet.Fleet) string { return f.Peers("n1")[1].Addr },
	} {
		t.Run(what, func(t *testing.T) {
			f := fleet.NewForTest(t, fleet.Config{Members: fleet.Names(3)})
			taken := port(f)
			l, err := net.Listen("tcp", taken)
			if err != nil {
				t.Skip(err)
			}
			defer l.Close()
			if err := f.StartAll(t.Context()); err != nil || port(f) == taken {
				t.Errorf("%v, and the address is %s; want another than %s, which is taken", err, port(f), taken)
			}
		})
	}
}

// A restarted member must use its old port, so Start waits if another process has it briefly.
func TestStartWaitsForItsPort(t *testing.T) {
	f := fleet.NewForTest(t, fleet.Config{Members: fleet.Names(3)})
	l, err := net.Listen("tcp", f.Peers("n1")[1].Addr)
	if err != nil {
		t.Skip(err)
	}
	defer time.AfterFunc(300*time.Millisecond, func() { _ = l.Close() }).Stop()
	if err := f.Start(t.Context(), "n2"); err != nil {
		t.Error(err)
	}
}

func TestFailedStartReportsTheAgentsError(t *testing.T) {
	f := fleet.NewForTest(t, fleet.Config{Members: fleet.Names(3), Flags: func(string) []string { return []string{"--ttl", "1ns"} }})
	if err := f.StartAll(t.Context()); err == nil || !strings.Contains(err.Error(), "n3") || !strings.Contains(err.Error(), "exit status 64: dmutex: ") {
		t.Errorf("agents with a wrong flag: %v, want their names, exit status and message", err)
	}
}

func TestRunKeepsTheEndOfStandardError(t *testing.T) {
	f := fleet.NewForTest(t, fleet.Config{})
	p, err := f.Run(f.Command(strings.Repeat("long ", 1000) + "end"))
	if err != nil {
		t.Fatal(err)
	}
	if status, stderr := p.Status(), p.Stderr(); status != 64 || !strings.Contains(stderr, "end") || len(stderr) > 2<<10 {
		t.Errorf("status %d, %d bytes of output: %s; want 64, and the end of a message", status, len(stderr), stderr)
	}
	cmd := f.Command()
	cmd.Path = "/there/is/no/such/program"
	if _, err := f.Run(cmd); err == nil || !strings.Contains(err.Error(), cmd.Path) {
		t.Errorf("a missing program: %v", err)
	}
}
