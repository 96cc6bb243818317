package platform

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
)

// workArgument makes the test binary a process of a job. Its role follows.
const workArgument = "work"

// These are the roles.
const (
	child      = "child"      // It starts the grandchild, and exits when it is asked to stop.
	grandchild = "grandchild" // It ignores requests to stop.
	successor  = "successor"  // It is the command of the next holder, and creates the marker file.
)

// These variables have the address of the test, and the path of the marker file.
const (
	addrVariable   = "TEST_JOB_ADDR"
	markerVariable = "TEST_JOB_MARKER"
)

// These are the events that a process reports after its role.
const (
	askedToStop = "asked to stop"
	overlapped  = "overlapped"
)

// work is the main function of a process of a job. A process that sees the marker file has run
// beside the next holder, so the verdict depends on no clock.
func work(role string) {
	marker := os.Getenv(markerVariable)
	if role == successor {
		exitOnError(os.WriteFile(marker, nil, 0o600))
		return
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	test, err := net.Dial("tcp", os.Getenv(addrVariable))
	exitOnError(err)
	go func() {
		io.Copy(io.Discard, test)
		os.Exit(0)
	}()
	if role == child {
		self, err := os.Executable()
		exitOnError(err)
		exitOnError(exec.Command(self, workArgument, grandchild).Start())
	}
	fmt.Fprintln(test, role)
	for {
		select {
		case <-signals:
			fmt.Fprintln(test, askedToStop)
			if role == child {
				test.Close()
				return
			}
		case <-time.After(5 * time.Millisecond):
		}
		if _, err := os.Stat(marker); err == nil {
			fmt.Fprintln(test, overlapped)
			test.Close()
			return
		}
	}
}

func exitOnError(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// job is a script with a child and a grandchild.
type job struct {
	self     string // The test binary.
	script   string
	marker   string
	listener *net.TCPListener
	// events receives everything that the process with a role has reported, when it has exited.
	events map[string]chan []string
}

func newJob(t testing.TB) *job {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	dir := t.TempDir()
	j := &job{
		self: self, script: filepath.Join(dir, scriptName), marker: filepath.Join(dir, "marker"),
		listener: listener, events: make(map[string]chan []string),
	}
	must(t, os.WriteFile(j.script, fmt.Appendf(nil, scriptFormat, self, workArgument+" "+child), 0o700))
	return j
}

// lock starts "dmutex lock" on a member. The arguments follow the name of the lock.
func (j *job) lock(t testing.TB, f *fleet.Fleet, member string, args ...string) *fleet.Process {
	t.Helper()
	cmd := f.On(member, slices.Concat([]string{"lock", "job"}, args)...)
	cmd.Env = append(cmd.Env, addrVariable+"="+j.listener.Addr().String(), markerVariable+"="+j.marker)
	return start(t, f, cmd)
}

// awaitStart waits until the child and the grandchild run.
func (j *job) awaitStart(t testing.TB) {
	t.Helper()
	must(t, j.listener.SetDeadline(time.Now().Add(patience/2)))
	for range 2 {
		conn, err := j.listener.Accept()
		must(stall.Timing(t), err) // The lease may have ended early.
		t.Cleanup(func() { conn.Close() })
		lines := bufio.NewScanner(conn)
		if !lines.Scan() {
			stall.Timing(t).Fatal("a process of the job ended during its start")
		}
		events := make(chan []string, 1)
		j.events[lines.Text()] = events
		go func() {
			var all []string
			for lines.Scan() {
				all = append(all, lines.Text())
			}
			events <- all
		}()
	}
}

// awaitEnd waits until the process with a role has exited, and returns its events.
func (j *job) awaitEnd(t testing.TB, role string) []string {
	t.Helper()
	select {
	case events := <-j.events[role]:
		return events
	case <-time.After(patience):
		t.Fatalf("the %s is still running after %v", role, patience)
		return nil
	}
}
