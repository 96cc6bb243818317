package fleet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
)

const (
	maxHosts = 64
	prefix   = "dmutex-" // Namespaces are named dmutex-PID-SERIAL-NUMBER.
	hub      = "hub"     // The suffix of the namespace that holds the bridge, in place of a host's number.
	hostLink = "eth0"
	hostPort = "7970"
	// All agents can use this address, because each host has its own loopback interface.
	hostAPI = "127.0.0.1:7980"
	// commandTimeout limits one call of ip or nft, which normally takes milliseconds.
	commandTimeout = 20 * time.Second
)

// hosts implements [Hosts] with one network namespace for each member. The kernel's packet filter
// creates real partitions: packets vanish, and no connection is refused.
//
// Each host has one address on a bridge. The bridge has a namespace of its own, so no packet can
// reach the machine's real networks. All links have the same delay. Flipping bits and changing
// addresses are not supported.
type hosts struct {
	id        string
	names     []string
	file      string              // The file that replaces /etc/hosts, if any.
	taps      []*os.File          // The devices of the delayed links.
	installed map[string][]string // The rules that each host's packet filter currently has.
	wake      chan struct{}       // Signaled when links or resets have changed.
	quit      context.CancelFunc
	done      chan struct{} // Closed when applyChanges has returned and err is final.
	err       error         // A packet filter rejected an update, so faults may be missing.

	mu     sync.Mutex
	links  map[[2]string]lab.Link
	resets map[[2]string]int
}

var (
	_ network       = (*hosts)(nil)
	_ chaos.Network = (*hosts)(nil)
)

// HostsAvailable returns nil if this machine supports [Hosts], or an error that lists what is
// missing.
func HostsAvailable() error {
	var errs []error
	if os.Geteuid() != 0 {
		errs = append(errs, errors.New("network namespaces need root"))
	} else if !hasCapability(unix.CAP_SYS_ADMIN) || !hasCapability(unix.CAP_NET_ADMIN) {
		errs = append(errs, errors.New("network namespaces need the capabilities SYS_ADMIN and NET_ADMIN, "+
			"which root lacks in this container"))
	}
	for program, pkg := range map[string]string{"ip": "iproute2", "nft": "nftables"} {
		if _, err := exec.LookPath(program); err != nil {
			errs = append(errs, fmt.Errorf("the program %s is missing: install %s", program, pkg))
		}
	}
	return errors.Join(errs...)
}

// hasCapability reports whether this process has a capability.
func hasCapability(capability int) bool {
	var data [2]unix.CapUserData // Two words hold all 64 capabilities.
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	err := unix.Capget(&header, &data[0])
	return err == nil && data[capability/32].Effective&(1<<(capability%32)) != 0
}

func newHosts(cfg *Config) (network, error) {
	ctx, quit := context.WithCancel(context.Background())
	h, err := makeHosts(ctx, cfg.Members, cfg.Delay)
	if err != nil {
		quit()
		return nil, fmt.Errorf("create network namespaces: %w", err)
	}
	if err := h.limitPackets(ctx, cfg.MTU); err != nil {
		quit()
		return nil, errors.Join(fmt.Errorf("set the MTU: %w", err), h.remove())
	}
	h.quit = quit
	h.file = cfg.HostsFile
	go h.applyChanges(ctx)
	return h, nil
}

// makeHosts creates one connected host for each name. It first removes the namespaces that dead
// processes have left behind.
func makeHosts(ctx context.Context, names []string, delay time.Duration) (*hosts, error) {
	if err := HostsAvailable(); err != nil {
		return nil, err
	}
	if len(names) > maxHosts {
		return nil, fmt.Errorf("%d hosts, at most %d are possible", len(names), maxHosts)
	}
	if err := removeStale(ctx); err != nil {
		return nil, err
	}
	h := &hosts{
		id:        fmt.Sprintf("%s%d-%d-", prefix, os.Getpid(), rand.Uint32()),
		names:     names,
		installed: make(map[string][]string),
		links:     make(map[[2]string]lab.Link),
		resets:    make(map[[2]string]int),
		wake:      make(chan struct{}, 1),
		done:      make(chan struct{}),
	}
	for _, from := range names {
		for _, to := range names {
			if from != to {
				h.links[[2]string{from, to}] = lab.Link{}
			}
		}
	}
	if err := h.build(ctx, delay); err != nil {
		return nil, errors.Join(err, h.remove())
	}
	return h, nil
}

func (h *hosts) build(ctx context.Context, delay time.Duration) error {
	center := h.id + hub
	if err := ip(ctx, "", "netns", "add", center); err != nil {
		return err
	}
	script := []string{
		"-n " + center + " link add br0 type bridge",
		"-n " + center + " link set br0 up",
	}
	for i := range h.names {
		port := fmt.Sprintf("p%d", i)
		ns := h.namespace(i)
		if err := h.addHost(ctx, ns, port, delay); err != nil {
			return err
		}
		script = append(script,
			fmt.Sprintf("-n %s link set %s master br0", center, port),
			fmt.Sprintf("-n %s link set %s up", center, port),
			fmt.Sprintf("-n %s addr add %s/24 dev %s", ns, address(i), hostLink),
			fmt.Sprintf("-n %s link set %s up", ns, hostLink),
			"-n "+ns+" link set lo up")
	}
	for _, line := range script {
		if err := ip(ctx, "", strings.Fields(line)...); err != nil {
			return err
		}
	}
	return nil
}

// limitPackets lowers the MTU of the bridge's ports, which the hosts cannot notice. It also
// disables segmentation offload, because offloaded packets are exempt from the MTU. It does nothing
// for zero.
func (h *hosts) limitPackets(ctx context.Context, mtu int) error {
	if mtu == 0 {
		return nil
	}
	var errs []error
	for i := range h.names {
		errs = append(errs,
			ip(ctx, "", "-n", h.id+hub, "link", "set", fmt.Sprintf("p%d", i), "mtu", strconv.Itoa(mtu)),
			ip(ctx, "", "-n", h.namespace(i), "link", "set", hostLink, "gso_max_segs", "1"))
	}
	return errors.Join(errs...)
}

// addHost creates a namespace and connects it to a port in the bridge's namespace.
func (h *hosts) addHost(ctx context.Context, ns, port string, delay time.Duration) error {
	if err := ip(ctx, "", "netns", "add", ns); err != nil {
		return err
	}
	if delay > 0 {
		return h.addSlowLink(ns, port, delay)
	}
	return ip(ctx, "", "link", "add", hostLink, "netns", ns, "type", "veth", "peer", "name", port, "netns", h.id+hub)
}

// namespace returns the name of a host's namespace.
func (h *hosts) namespace(number int) string { return h.id + strconv.Itoa(number) }

func (h *hosts) namespaceOf(name string) string { return h.namespace(slices.Index(h.names, name)) }

func address(number int) string { return fmt.Sprintf("10.231.0.%d", number+1) }

func (h *hosts) choose() error { return nil }

func (h *hosts) peers(string) []dmutex.Peer {
	var peers []dmutex.Peer
	for i, name := range h.names {
		peers = append(peers, dmutex.Peer{Name: name, Addr: net.JoinHostPort(address(i), hostPort)})
	}
	return peers
}

func (h *hosts) api(string) string { return hostAPI }

// on wraps a command so that it runs in a host's namespace. The wrappers call exec, so signals
// reach the command itself.
func (h *hosts) on(name string, command []string) []string {
	if h.file != "" { // ip gives each command a private mount namespace.
		command = append([]string{"sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, h.file}, command...)
	}
	return append([]string{"ip", "netns", "exec", h.namespaceOf(name)}, command...)
}

// dial connects from a host to a literal address.
func (h *hosts) dial(name string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		err = inNamespace(h.namespaceOf(name), func() error {
			conn, err = (&net.Dialer{}).DialContext(ctx, network, addr)
			return err
		})
		return conn, err
	}
}

// Listen opens a TCP port on one of the [Hosts] for this process. The caller closes the listener.
func (f *Fleet) Listen(name string, port int) (l net.Listener, err error) {
	h, ok := f.net.(*hosts)
	if !ok {
		return nil, errors.New("this fleet has no hosts: set Network to Hosts")
	}
	err = inNamespace(h.namespaceOf(name), func() error {
		l, err = net.Listen("tcp4", ":"+strconv.Itoa(port))
		return err
	})
	return l, err
}

// inNamespace calls do on a thread that has entered the namespace. A socket stays in the namespace
// in which it was created. The thread exits afterwards, so that no other goroutine runs in the
// namespace.
func inNamespace(ns string, do func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread stays locked, so it exits with the goroutine.
		result <- enter(ns, do)
	}()
	return <-result
}

func enter(ns string, do func() error) error {
	f, err := os.Open("/run/netns/" + ns)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := unix.Setns(int(f.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter namespace %s: %w", ns, err)
	}
	return do()
}

func (h *hosts) move(string) error {
	return errors.New("a host in a namespace cannot change its address")
}

func (h *hosts) faults() chaos.Network { return h }

// close removes the hosts, on which no process may be running. It also reports any failed update of
// a packet filter, because a fault may then have been missing from the run.
func (h *hosts) close() error {
	h.quit()
	<-h.done
	return errors.Join(h.err, h.remove())
}

func (h *hosts) remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	all, err := namespaces(ctx)
	errs := []error{err}
	for _, tap := range h.taps {
		errs = append(errs, tap.Close())
	}
	for _, ns := range all {
		if strings.HasPrefix(ns, h.id) {
			errs = append(errs, ip(ctx, "", "netns", "del", ns))
		}
	}
	return errors.Join(errs...)
}

// removeStale removes the namespaces of dead processes. It tolerates another process that removes
// them at the same time.
func removeStale(ctx context.Context) error {
	all, err := namespaces(ctx)
	if err != nil {
		return err
	}
	failed := make(map[string]error)
	for _, ns := range all {
		parts := strings.Split(strings.TrimPrefix(ns, prefix), "-")
		if len(parts) != 3 { // No fleet created this namespace.
			continue
		}
		if id, err := strconv.Atoi(parts[0]); err == nil && id > 0 && unix.Kill(id, 0) == unix.ESRCH {
			if err := ip(ctx, "", "netns", "del", ns); err != nil {
				failed[ns] = err
			}
		}
	}
	if len(failed) == 0 {
		return nil
	}
	all, err = namespaces(ctx)
	errs := []error{err}
	for _, ns := range all {
		errs = append(errs, failed[ns])
	}
	return errors.Join(errs...)
}

// namespaces lists the namespaces that fleets have created, in any process.
func namespaces(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	text, err := exec.CommandContext(ctx, "ip", "netns", "list").Output()
	if err != nil {
		return nil, fmt.Errorf("ip netns list: %w", err)
	}
	var found []string
	for line := range strings.Lines(string(text)) {
		// A line has the form "NAME" or "NAME (id: N)".
		if name, _, _ := strings.Cut(strings.TrimSpace(line), " "); strings.HasPrefix(name, prefix) {
			found = append(found, name)
		}
	}
	return found, nil
}

// ip runs the program ip with the given standard input.
func ip(ctx context.Context, input string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "ip", args...)
	cmd.Stdin = strings.NewReader(input)
	text, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(text))
	}
	return nil
}
