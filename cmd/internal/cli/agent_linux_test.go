package cli

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

// An agent that receives SIGHUP while it reads its settings survives, and reloads once it is up.
// The settings come through a pipe, so that the test controls when the read ends.
func TestSIGHUPDuringTheStartIsNotLost(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.toml")
	if err := syscall.Mkfifo(file, 0o600); err != nil {
		t.Fatal(err)
	}
	addrs := freeport.Addrs(t, 1)
	p := launch(t, "", "agent", "--config", file, "--api", "127.0.0.1:0", "--state", t.TempDir())
	var (
		pipe *os.File
		err  error
	)
	poll.Until(t, patience, "the agent begins to read its settings", func() bool {
		pipe, err = os.OpenFile(file, os.O_WRONLY|syscall.O_NONBLOCK, 0) // This fails until the pipe has a reader.
		return err == nil
	})
	p.signal(syscall.SIGHUP)
	settings := fmt.Sprintf("name = \"a\"\npeers = [\"a=%s\"]\n", addrs[0])
	for _, err := range []error{
		os.WriteFile(file+".next", []byte(settings+"log-level = \"debug\"\n"), 0o600),
		os.Rename(file+".next", file),
		func() error { _, err := pipe.WriteString(settings); return err }(),
		pipe.Close(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	poll.Until(t, patience, "the agent applies the current log level", func() bool {
		return len(p.exit) > 0 || strings.Contains(p.stderr.String(), "changed the log level")
	})
	p.signal(syscall.SIGTERM)
	p.want(exitOK)
}

func TestAgentReportsToSystemd(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = socket.Close() }()
	_ = socket.SetDeadline(time.Now().Add(patience))
	await := func(want string) {
		t.Helper()
		for message := make([]byte, 4096); !strings.HasPrefix(string(message), want); {
			if _, _, err := socket.ReadFrom(message); err != nil {
				t.Fatalf("waiting for %s: %v", want, err)
			}
		}
	}
	t.Setenv("NOTIFY_SOCKET", path)
	p := launch(t, "", "agent", "--dev", "--ttl", "200ms", "--api", "127.0.0.1:0")
	await("READY=1")
	await("STATUS=ready")
	p.signal(syscall.SIGTERM)
	await("STOPPING=1")
	p.want(exitOK)
}

// The journal records the time of each line itself, and needs its priority. Programs that a service starts inherit
// JOURNAL_STREAM, but they may write elsewhere.
func TestLogInTheJournalHasNoTimestamps(t *testing.T) {
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for want, inodeOffset := range map[string]uint64{"^(<6>level=info|<4>level=warn)": 0, `^time="`: 1} {
		journal, stderr, err := os.Pipe()
		var stat unix.Stat_t
		if err = errors.Join(err, unix.Fstat(int(stderr.Fd()), &stat)); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(exe, "agent", "--dev", "--api", "127.0.0.1:0")
		cmd.Env, cmd.Stderr = append(programEnvironment(t, ""), fmt.Sprintf("JOURNAL_STREAM=%d:%d", stat.Dev, stat.Ino+inodeOffset)), stderr
		if err := errors.Join(cmd.Start(), stderr.Close()); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 20)
		if _, err := io.ReadFull(journal, got); !regexp.MustCompile(want).Match(got) {
			t.Errorf("the log begins with %q (%v), want %q", got, err, want)
		}
		_, _, _ = cmd.Process.Kill(), cmd.Wait(), journal.Close()
	}
}
