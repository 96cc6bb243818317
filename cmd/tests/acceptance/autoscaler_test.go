//go:build acceptance && linux

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/cmd/internal/lab/stall"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

const (
	smallDisk = 2 << 20 // The size in bytes of a disk that a test fills.
	// faultDetection is the age of a fault that "dmutex members --ok-to-stop" cannot miss,
	// according to docs/operating/OPERATING.md.
	faultDetection = 15 * time.Second
)

// autoscaler follows docs/operating/FLEET.md with the example agent. All hosts have the host name
// "web", and use one caching name server.
type autoscaler struct {
	*wanExample

	spare   []string          // The hosts that have never run.
	records map[string]string // The DNS name of each host.
	zone    *fleet.Process
	count   int             // The value of the counter.
	times   []time.Duration // How long each replacement of a member took.
}

// instance is a running host.
type instance struct {
	host, member, node string
	stopWatching       func()
}

// scale is the size of an autoscaler's fleet.
type scale struct {
	members int
	hosts   int // The number of hosts that can ever be created.
}

// newAutoscalerHosts returns the hosts of a fleet, and one for its name server.
func newAutoscalerHosts(t testing.TB, program string, size scale) *cluster {
	t.Helper()
	if _, err := exec.LookPath("dnsmasq"); err != nil {
		t.Skip(err)
	}
	return newWANHosts(t, program, fleet.Names(size.hosts+1))
}

func newAutoscaler(c *cluster, size scale) *autoscaler {
	t := c.t
	t.Helper()
	s := &autoscaler{wanExample: installWANExample(c), records: make(map[string]string)}
	server := s.cluster.Nodes()[0]
	s.spare = s.cluster.Nodes()[1:]
	s.members = nil
	for i := range size.members {
		s.members = append(s.members, fmt.Sprintf("m%d.example.net", i+1))
	}
	s.write("resolv.conf", "nameserver "+ipOf(s.cluster.address(server)))
	s.write("zone", "")
	serve := func(flags string) *fleet.Process {
		return s.cluster.daemon("dnsmasq", s.cluster.Exec(server, strings.Fields("dnsmasq -dhR -C /dev/null "+flags)...))
	}
	s.zone = serve("--port 5353 --local /#/ --local-ttl 10 --addn-hosts " + filepath.Join(s.keys, "zone"))
	serve("--server 127.0.0.1#5353 --neg-ttl 10")
	poll.Until(t, patience, "the name server starts", func() bool { return strings.Contains(s.zone.Stderr(), "read ") })
	return s
}

func (s *autoscaler) write(name, text string) {
	s.cluster.must(os.WriteFile(filepath.Join(s.keys, name), []byte(text), 0o600))
}

// create returns a new host, and adds its address to a DNS name unless that is empty.
func (s *autoscaler) create(name string) (host string) {
	host, s.spare = s.spare[0], s.spare[1:]
	if name != "" {
		s.records[host] = name
	}
	var zone strings.Builder
	for host, name := range s.records {
		fmt.Fprintln(&zone, ipOf(s.cluster.address(host)), name)
	}
	s.write("zone", zone.String())
	s.cluster.must(s.zone.Signal(syscall.SIGHUP))
	return host
}

// shell returns a command that executes a line on a host, in the directory with the secrets.
func (s *autoscaler) shell(host, line string) *exec.Cmd {
	cmd := s.cluster.Exec(host, "unshare", "--uts", "sh", "-c", "hostname web && mount --bind resolv.conf /etc/resolv.conf && "+line)
	cmd.Dir = s.keys
	self, _ := os.Executable()
	cmd.Env = append(cmd.Env, "no_proxy=*", "DMUTEX_API="+s.cluster.API(host), "DMUTEX="+self, "PEERS="+strings.Join(s.members, " "))
	return cmd
}

// boot starts a member on a new host, or a client if the name is empty.
func (s *autoscaler) boot(member string) *instance {
	in := &instance{host: s.create(member), member: member}
	settings := "SECRET=$(cat client/secret)"
	if member != "" {
		settings = fmt.Sprintf("SECRET=$(cat member/secret) NAME=%s STATE_DIRECTORY=%s", member, s.cluster.StateDir(in.host))
	}
	cmd := s.shell(in.host, settings+` exec "$WANAGENT" 2>&1`)
	cmd.Stdout = s.output
	process := s.cluster.daemon(in.host, cmd)
	poll.Until(s.cluster.t, patience, "the API of "+in.host, func() bool {
		node, err := s.cluster.Client(in.host).Status(s.cluster.t.Context())
		in.node = node.Name
		return err == nil
	})
	s.processes[in.node] = process
	return in
}

// admit runs the probe of the guide, without its pause. From then on, a member must stay ready.
func (s *autoscaler) admit(in *instance) {
	line, _, _ := strings.Cut(guideBlocks(s.cluster.t, "operating/FLEET.md", "sh probe"), "\n")
	line = strings.Replace(line, "--unix-socket /run/dmutex/api.sock http://localhost", "127.0.0.1:7980", 1) // These hosts have no sockets.
	if probe := s.cluster.program(s.shell(in.host, line), []string{in.node}); probe.wait() != 0 {
		s.cluster.t.Fatal(probe.output())
	}
	in.stopWatching = s.repeat(func(ctx context.Context) {
		if node, err := s.cluster.Client(in.host).Status(ctx); !node.Ready && in.member != "" && ctx.Err() == nil {
			stall.Timing(s.cluster.t).Errorf("FAIL the healthy voter %s is not ready: %v (%v)", in.node, node.Reason, err)
		}
	})
}

// repeat calls f four times a second, until the returned function is called.
func (s *autoscaler) repeat(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(s.cluster.t.Context())
	var loop sync.WaitGroup
	loop.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second / 4) {
			f(ctx)
		}
	})
	stop = func() {
		cancel()
		loop.Wait()
	}
	s.cluster.t.Cleanup(stop)
	return stop
}

// found starts the first hosts, and waits for their leader.
func (s *autoscaler) found(clients int) (all []*instance) {
	for _, member := range slices.Concat(s.members, make([]string, clients)) {
		all = append(all, s.boot(member))
	}
	s.cluster.dmutex(all[0].host, "init").want(0)
	for _, in := range all {
		s.admit(in)
	}
	s.awaitTerm(1)
	return all
}

// destroy cuts the power of a host.
func (s *autoscaler) destroy(in *instance) {
	in.stopWatching()
	s.cluster.must(s.cluster.Exec(in.host, "ip", "address", "flush", "dev", "eth0").Run())
	s.kill(in.node)
	delete(s.records, in.host)
}

// ask starts the command with which the guide asks whether a member may be replaced.
func (s *autoscaler) ask(in *instance) *program {
	line := `dmutex() { exec "$DMUTEX" "$@"; }; ` + guideBlocks(s.cluster.t, "operating/FLEET.md", "sh ask")
	return s.cluster.program(s.shell(in.host, line), []string{"may " + in.node + " stop"})
}

// replace replaces the instance all[i]. Meanwhile, another host keeps writing a value.
func (s *autoscaler) replace(all []*instance, i int) {
	writer := all[(i+1)%len(all)].host
	stopCounting := s.repeat(func(context.Context) {
		want := strings.TrimPrefix(strconv.Itoa(s.count), "0")
		s.count++
		ctx, cancel := context.WithTimeout(s.cluster.t.Context(), patience)
		defer cancel()
		if got, err := s.cluster.CompareAndSwap(ctx, writer, "counter", want, strconv.Itoa(s.count)); got != want || err != nil {
			s.cluster.t.Errorf("FAIL the counter is %q, want %q: %v", got, want, err)
		}
	})
	defer stopCounting()
	began := time.Now()
	s.destroy(all[i])
	all[i] = s.boot(all[i].member)
	s.admit(all[i])
	if all[i].member != "" {
		s.times = append(s.times, time.Since(began).Round(time.Second))
	}
}

// finish checks that no leader has lost its lock while its host was running.
func (s *autoscaler) finish(all []*instance) {
	for _, in := range all {
		in.stopWatching()
	}
	terms := s.awaitLeader()
	for _, term := range terms[:len(terms)-1] {
		expect(s.cluster.t, strings.HasSuffix(term.end, "was killed"), "a term ends with its host: %s", term.end)
	}
	s.cluster.t.Logf("the counter has all %d writes; the replacements of members took %v", s.count, s.times)
}

func TestAutoscalerReplacesEachHostTwice(t *testing.T) {
	program := buildWANAgent(t)
	size := scale{members: 5, hosts: 45}
	check(t, func(t testing.TB) { newAutoscaler(newAutoscalerHosts(t, program, size), size).replaceAll() })
}

func (s *autoscaler) replaceAll() {
	all := s.found(10)
	for step := range 2 * len(all) {
		i := step * 7 % len(all) // Members and clients alternate.
		if all[i].member != "" {
			s.ask(all[i]).want(0)
		}
		if s.replace(all, i); s.cluster.t.Failed() {
			return
		}
	}
	s.finish(all)
}

// hiddenFault leaves all three members ready, although the cluster cannot spare the second one.
type hiddenFault struct {
	name, reason string
	begin        func(s *autoscaler, first, third string) (repair func())
}

func hiddenFaults() []hiddenFault {
	return []hiddenFault{
		{"full disk", "m1.example.net cannot write to its disk", func(s *autoscaler, first, third string) func() {
			filler := filepath.Join(s.cluster.StateDir(first), "filler")
			err := os.WriteFile(filler, make([]byte, smallDisk), 0o600)
			expect(s.cluster.t, errors.Is(err, syscall.ENOSPC), "the disk is full: %v", err)
			for i := range 12 { // These values do not fit into the last block of the log.
				_, err = s.cluster.Client(third).SetValue(s.cluster.t.Context(), fmt.Sprint("v", i), client.Write{Data: make([]byte, 1000)}, patience)
				s.cluster.must(err)
			}
			return func() { s.cluster.must(os.Remove(filler)) }
		}},
		{"partition", "would have no quorum", func(s *autoscaler, first, third string) func() {
			s.cluster.Faults().Set(first, third, lab.Link{Cut: true})
			s.cluster.Faults().Set(third, first, lab.Link{Cut: true})
			return s.cluster.Faults().Heal
		}},
	}
}

// Only a refusal leads to a repair. If the guide permits a replacement at once, the fault remains.
func TestAutoscalerReplacesAMemberAfterAHiddenFault(t *testing.T) {
	t.Parallel()
	program := buildWANAgent(t)
	for _, fault := range hiddenFaults() {
		t.Run(fault.name, func(t *testing.T) {
			size := scale{members: 3, hosts: 5}
			check(t, func(t testing.TB) { newAutoscaler(newAutoscalerHosts(t, program, size), size).replaceAfter(fault) })
		})
	}
}

func (s *autoscaler) replaceAfter(fault hiddenFault) {
	disk := s.cluster.StateDir(s.spare[0])
	s.cluster.must(os.MkdirAll(disk, 0o700))
	s.cluster.must(syscall.Mount("tmpfs", disk, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", smallDisk)))
	s.cluster.t.Cleanup(func() { s.cluster.must(syscall.Unmount(disk, syscall.MNT_DETACH)) })
	all := s.found(1)
	s.ask(all[1]).want(0)

	repair := fault.begin(s, all[0].host, all[2].host)
	time.Sleep(faultDetection)
	question := s.ask(all[1])
	select {
	case <-question.over:
	case <-time.After(faultDetection):
		repair()
	}
	question.want(0)
	expect(s.cluster.t, strings.Contains(question.output(), fault.reason), "the autoscaler has waited: %s", fault.reason)
	s.replace(all, 1)
	s.finish(all)
}

func TestAutoscalerMistakes(t *testing.T) {
	t.Parallel()
	size := scale{members: 3, hosts: 12}
	s := newAutoscaler(newAutoscalerHosts(t, buildWANAgent(t), size), size)
	all := s.found(1)
	run := func(host, line string) *program { return s.cluster.program(s.shell(host, line), []string{line}) }
	fails := func(p *program, status int, advice string) {
		p.want(status)
		expect(t, strings.Contains(p.output(), advice), "the error says %q", advice)
	}
	member := `exec "$DMUTEX" agent --keys member --peers ` + strings.Join(s.members, ",") + " --state "

	fails(run(s.create(""), member+"new"), 64, "replace a member, set name to that member's name")
	fails(run(s.create(""), member+"new --name m4.example.net"), 64, "replace a member, set name to that member's name")
	fails(run(all[0].host, member+s.cluster.StateDir(all[0].host)), 64, `set name to "m1.example.net"`)

	s.records[all[0].host] += " locks.example.net"
	for _, peer := range []string{"locks.example.net", s.cluster.address(all[0].host)} {
		host := s.create("")
		run(host, `exec "$DMUTEX" agent --keys client --peers `+peer)
		fails(s.cluster.lock(host, "a", "--wait", "8s", "--", "true"), 69, "list each member in peers by its own name")
	}

	replicas := []string{s.create("web.example.net"), s.create("web.example.net"), s.create("web.example.net")}
	s.write("hosts", ipOf(s.cluster.address(replicas[1]))+" web.example.net\n")
	setups := []string{"true", "mount --bind hosts /etc/hosts", "sysctl net.ipv4.ip_nonlocal_bind=1"}
	for i, peer := range []string{"web.example.net", "web=web.example.net", "x=web.example.net --name x"} {
		run(replicas[i], fmt.Sprintf(`%s && exec "$DMUTEX" agent --keys member --state %d --peers %s`, setups[i], i, peer))
		fails(s.cluster.dmutex(replicas[i], "init"), 64, "also resolves to other machines")
	}

	s.destroy(all[3]) // Its request stays in the queue.
	all[3] = s.boot("")
	s.admit(all[3])
	s.cluster.dmutex(all[0].host, "unlock", "leader", "--to", "web").want(0)
	before := len(s.awaitLeader())
	second := run(all[3].host, `SECRET=$(cat client/secret) DMUTEX_API=127.0.0.1:7981 exec "$WANAGENT"`)
	run(all[3].host, `exec "$DMUTEX" lock a --api 127.0.0.1:7981 -- sleep 20`).want(0)
	table := s.cluster.dmutex(all[0].host, "locks")
	table.want(0)
	terms := s.terms()
	expect(t, len(terms) == before && terms[before-1].host == all[3].node && terms[before-1].end == "",
		"a second process on the leader's host ends no term: %v %s", terms, second.Stderr())
	expect(t, strings.Contains(table.output(), " web ") && !strings.Contains(table.output(), "~"), "the table shows only the host")
}
