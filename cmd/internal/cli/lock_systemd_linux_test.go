//go:build slow

package cli

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
)

// asMain is the start of a script that runs the program as the main process of a service.
const asMain = `SYSTEMD_EXEC_PID=$$ exec "$0" `

// launchScript starts a shell script in which $0 is the program.
func launchScript(t testing.TB, api, script string, args ...string) *process {
	t.Helper()
	exe, _ := os.Executable()
	return launchCommand(t, api, exec.Command("sh", append([]string{"-c", script, exe}, args...)...))
}

// unit plays systemd for a script.
type unit struct {
	*process

	socket net.PacketConn
}

func launchUnit(t *testing.T, api, script string, args ...string) unit {
	t.Helper()
	dir, err := os.MkdirTemp("", "unit") //nolint:usetesting // The path of t.TempDir is too long for a socket.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket, err := net.ListenPacket("unixgram", dir+"/notify")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	setUp := "unset SYSTEMD_EXEC_PID WATCHDOG_PID MAINPID; export TMPDIR=" + dir + " NOTIFY_SOCKET=" + dir + "/notify; "
	return unit{launchScript(t, api, setUp+script, args...), socket}
}

// until reads notifications up to the given one, and returns those before it.
func (u unit) until(want string) (before []string) {
	u.t.Helper()
	_ = u.socket.SetReadDeadline(time.Now().Add(patience))
	for buffer := make([]byte, 100); ; {
		n, _, err := u.socket.ReadFrom(buffer)
		if err != nil {
			u.t.Fatalf("got %q and then %v, want %q", before, err, want)
		}
		if string(buffer[:n]) == want {
			return before
		}
		before = append(before, string(buffer[:n]))
	}
}

func TestOnlyTheMainProcessNotifiesSystemd(t *testing.T) {
	t.Parallel()
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	const lock = ` lock -s a -- sh -c 'echo $NOTIFY_SOCKET; sleep 0.5'`
	for name, test := range map[string]struct {
		script string
		main   bool
	}{
		"SYSTEMD_EXEC_PID":     {asMain + lock, true},
		"WATCHDOG_PID":         {`WATCHDOG_PID=$$ exec "$0"` + lock, true},
		"child of systemd":     {`printf systemd >/proc/$$/comm; "$0"` + lock + "; exit", true},
		"nested":               {asMain + "lock b -- $0" + lock, true},
		"step":                 {`SYSTEMD_EXEC_PID=$$ "$0"` + lock + "; exit", false},
		"step, old systemd":    {`"$0"` + lock + "; exit", false},
		"orphan":               {`printf systemd >/proc/$$/comm; SYSTEMD_EXEC_PID=1 "$0"` + lock + "; exit", false},
		"foreign WATCHDOG_PID": {"WATCHDOG_PID=1 " + asMain + lock, false},
		"ExecReload":           {"MAINPID=1 " + asMain + lock, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := launchUnit(t, address, test.script)
			if untouched := u.line() == u.socket.LocalAddr().String(); untouched == test.main {
				t.Errorf("the command has the socket of systemd: %v", untouched)
			}
			u.want(0)
			_, _ = u.socket.WriteTo([]byte("end"), u.socket.LocalAddr())
			var want []string
			if test.main {
				want = []string{"STATUS=standby", "READY=1", "STATUS=leader", "STATUS="}
			}
			if got := u.until("end"); !slices.Equal(got, want) {
				t.Errorf("systemd received %q, want %q", got, want)
			}
		})
	}
}

func TestStatusShowsFailedChecks(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "healthy")
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	u := launchUnit(t, address, asMain+`lock a --health-cmd "test -e $1" --health-interval 1s --health-retries 99 -- cat`, path)
	u.until("STATUS=leader: check failed (2 of 99)")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	u.until("STATUS=leader")
}

func TestStandbyReportsAnOutageOfItsAgent(t *testing.T) {
	t.Parallel()
	agent, address := startAgent(t, "--dev", "--ttl", longTTL)
	launch(t, address, "lock", "a", "--", "sh", "-c", "echo in; cat").wantLine("in")
	u := launchUnit(t, address, asMain+"lock a -- cat")
	awaitWaiters(t, address, 1)
	agent.signal(syscall.SIGKILL)
	u.until("STATUS=standby: agent unreachable")
	poll.Until(t, patience, "the outage is logged", func() bool { return strings.Contains(u.stderr.String(), "waiting for a: ") })
	startAgent(t, "--dev", "--api", address)
	u.until("STATUS=leader")
}

func TestCommandNotifiesFromASandbox(t *testing.T) {
	t.Parallel()
	if err := exec.Command("unshare", "--net", "setpriv", "--reuid=1", "perl", "-MSocket", "-e1").Run(); err != nil {
		t.Skip("this test needs root, unshare, setpriv and perl:", err)
	}
	_, address := startAgent(t, "--dev", "--ttl", longTTL)
	const notify = `socket S, AF_UNIX, SOCK_DGRAM, 0; send S, "X=1", 0, pack_sockaddr_un($ENV{NOTIFY_SOCKET} =~ s/^@/\0/r) or die $!; <STDIN>`
	for name, test := range map[string]struct{ setUp, sandbox string }{
		"network":           {"", "unshare --net"},
		"network and user":  {"umask 077; ", "unshare --net setpriv --reuid=1"},
		"no usable TMPDIR":  {"TMPDIR=/proc; ", "setpriv --reuid=1"},
		"a very long path":  {"TMPDIR=$TMPDIR/" + strings.Repeat("x", 40) + "; mkdir $TMPDIR; ", ""},
		"a relative TMPDIR": {"cd $TMPDIR; TMPDIR=.; ", "env --chdir=/"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := launchUnit(t, address, "chmod 755 $TMPDIR; "+test.setUp+asMain+"lock -s a -- "+test.sandbox+` perl -MSocket -e "$1"`, notify)
			u.until("X=1")
		})
	}
}
