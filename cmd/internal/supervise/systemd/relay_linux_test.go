package systemd

import (
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

const patience = 30 * time.Second

func TestMain(m *testing.M) {
	stall.FindUtilities()
	os.Exit(m.Run())
}

// manager plays systemd for a Relay, and sends the messages of the command.
type manager struct {
	t       *testing.T
	socket  net.PacketConn
	relay   *Relay
	command *net.UnixConn
}

func startManager(t *testing.T, watchdogPID int) *manager {
	path := filepath.Join(t.TempDir(), "notify")
	socket, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "30000")
	t.Setenv("WATCHDOG_PID", strconv.Itoa(watchdogPID))
	relay, err := StartRelay()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(relay.Close)
	command, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path + "-command"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = command.Close() })
	return &manager{t, socket, relay, command}
}

func (m *manager) send(message string, control []byte) {
	m.t.Helper()
	if _, _, err := m.command.WriteMsgUnix([]byte(message), control, &net.UnixAddr{Name: m.relay.inbox.address, Net: "unixgram"}); err != nil {
		m.t.Fatal(err)
	}
}

// until reads notifications up to the given one, and returns those before it.
func (m *manager) until(want string) (before []string) {
	m.t.Helper()
	_ = m.socket.SetDeadline(time.Now().Add(patience))
	for buffer := make([]byte, maxMessageBytes); ; {
		n, _, err := m.socket.ReadFrom(buffer)
		if err != nil {
			m.t.Fatalf("got %q and then %v, want %q", slices.Compact(before), err, want)
		}
		if string(buffer[:n]) == want {
			return before
		}
		before = append(before, string(buffer[:n]))
	}
}

// feeds reports whether the Relay feeds the watchdog, which it does after every message if at all.
func (m *manager) feeds() bool {
	m.t.Helper()
	m.send("X_FROM=1", nil)
	m.until("X_FROM=1")
	m.send("X_TO=1", nil)
	return slices.Contains(m.until("X_TO=1"), "WATCHDOG=1")
}

func TestWatchdogPassesToTheCommandAndBack(t *testing.T) {
	testsize.LeaveToCI(t)
	m := startManager(t, os.Getpid())
	m.until("STATUS=standby")
	m.until("READY=1")
	for range 3 {
		m.until("WATCHDOG=1")
	}
	m.relay.SetRole(Leader)
	m.until("STATUS=leader")
	if !m.feeds() {
		t.Error("nobody feeds the watchdog of a command that does not")
	}
	m.send("STATUS=busy\nWATCHDOG=1\n", nil)
	m.until("STATUS=leader: busy\nWATCHDOG=1")
	if m.feeds() {
		t.Error("the relay still feeds the watchdog, which hides a hang of the command")
	}
	m.relay.SetRole(Stopping)
	if !m.feeds() {
		t.Error("the watchdog can interrupt the stop timeout")
	}
	m.send("ERRNO=5", nil)
	go m.relay.Close()
	m.until("ERRNO=5")
	m.until("STATUS=")
}

func TestWatchdogOfAnotherProcessIsLeftAlone(t *testing.T) {
	m := startManager(t, 1)
	if m.feeds() || !slices.Contains(m.relay.CommandEnv(os.Environ()), "WATCHDOG_PID=1") {
		t.Error("the relay or its command feeds the watchdog of another process")
	}
}

func TestEnvironments(t *testing.T) {
	m := startManager(t, os.Getpid())
	env := []string{"A=1", "NOTIFY_SOCKET=/run/systemd/notify", "WATCHDOG_PID=" + os.Getenv("WATCHDOG_PID"), "WATCHDOG_USEC=5"}
	if got, want := m.relay.CommandEnv(env), []string{"A=1", "WATCHDOG_USEC=5", "NOTIFY_SOCKET=" + m.relay.inbox.address}; !slices.Equal(got, want) {
		t.Errorf("the command gets %q, want %q", got, want)
	}
	if got := WithoutNotifications(env); !slices.Equal(got, env[:1]) {
		t.Errorf("a check gets %q, want %q", got, env[:1])
	}
}

func TestTranslate(t *testing.T) {
	for message, want := range map[string]string{
		"READY=1\nMAINPID=7\nSTATUS=a=b":     "READY=1\nSTATUS=leader: a=b",
		"STATUS=":                            "STATUS=leader",
		"RELOADING=1\nMONOTONIC_USEC=9":      "RELOADING=1\nMONOTONIC_USEC=9",
		"STOPPING=1\nEXTEND_TIMEOUT_USEC=9":  "STOPPING=1\nEXTEND_TIMEOUT_USEC=9",
		"WATCHDOG=trigger":                   "WATCHDOG=trigger",
		"FDSTORE=1\nFDNAME=port\nFDPOLL=0":   "",
		"NOTIFYACCESS=none\nMAINPIDFD=1\n\n": "",
	} {
		s := service{state: state{role: Leader}, watchdog: time.Minute}
		if got := s.translate(message); got != want || !s.feeds() {
			t.Errorf("%q: got %q and feeding %v, want %q and feeding", message, got, s.feeds(), want)
		}
	}
	s := service{state: state{role: Leader}}
	if got := s.translate("WATCHDOG_USEC=300000"); got == "" || !s.feeds() || s.interval() != 100*time.Millisecond {
		t.Errorf("a new timeout gives %q, feeding %v, and an interval of %v", got, s.feeds(), s.interval())
	}
}

// systemd-notify waits until the descriptor of its barrier is closed.
func TestBarrierIsAnswered(t *testing.T) {
	m := startManager(t, 1)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	m.send("BARRIER=1", unix.UnixRights(int(w.Fd())))
	_ = w.Close()
	_ = r.SetDeadline(time.Now().Add(patience))
	if _, err := io.ReadAll(r); err != nil {
		t.Error(err)
	}
}

func TestOnlyTheCommandMayNotify(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can send the credentials of another user")
	}
	child := exec.CommandContext(t.Context(), "sleep", "1000")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = child.Wait() })
	m := startManager(t, 1)
	as := func(pid int) []byte { return unix.UnixCredentials(&unix.Ucred{Pid: int32(pid), Uid: 1, Gid: 1}) }
	m.send("X_OUTSIDER=1", as(1))
	m.send("X_LONG="+strings.Repeat("x", maxMessageBytes), nil)
	m.send("X_COMMAND=1", as(child.Process.Pid))
	for _, message := range m.until("X_COMMAND=1") {
		if strings.HasPrefix(message, "X_") {
			t.Errorf("%.20q has reached systemd", message)
		}
	}
}

func TestSocketIsSecretAndIsRemoved(t *testing.T) {
	parent, err := os.MkdirTemp("", "") //nolint:usetesting // The path of t.TempDir is too long for a socket.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(parent)
	t.Setenv("TMPDIR", parent)
	open := func() *inbox {
		in, err := listen()
		if err != nil || in.dir == nil {
			t.Fatalf("got %+v and %v, want a socket with a path", in, err)
		}
		return in
	}
	running, killed := open(), open()
	_, _ = killed.dir.Close(), killed.socket.Close()
	next := open()
	if _, err := os.Stat(killed.address); err == nil {
		t.Error("the socket of a killed process remains")
	}
	if _, err := os.Stat(running.address); err != nil {
		t.Error(err)
	}
	sockets, _ := os.ReadFile("/proc/net/unix")
	if info, _ := next.dir.Stat(); info.Mode()&0o066 != 0 || strings.Contains(string(sockets), next.address) {
		t.Error("other users can find the socket")
	}
	running.close()
	next.close()
	if left, _ := os.ReadDir(parent); len(left) > 0 {
		t.Errorf("%v remain", left)
	}
}
