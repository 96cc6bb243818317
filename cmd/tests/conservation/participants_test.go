//go:build linux && !race

package conservation

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/lab"
	"github.com/treequorum/dmutex/dmutex/metrics"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

const (
	ttl = 20 * time.Second
	// settleTime is long enough to close idle connections.
	settleTime = 5 * ttl

	adminToken = "a-secret-of-a-test-for-an-operator"
)

// kind describes a cluster.
type kind struct {
	tls       bool // The nodes use certificates.
	lasting   bool // The cluster has the leases and the watches of type lasting.
	stateless bool // The members have no state directories, and the agent is a client.
	small     bool // The nodes have small limits, and disks that can fail.
}

// participants are the nodes and the callers that the rows use, in a cluster of three members: an
// agent, a member and a client node. The rival is another member, which competes with them.
type participants struct {
	*simhost.Cluster
	kind

	t       *testing.T
	members []string
	hosts   map[string]*simhost.Process
	used    usage        // The latest measurement.
	names   atomic.Int64 // The number of names that have been used.

	member, clientNode, rival *dmutex.Node
	keyedMember               *dmutex.Node
	metrics                   *prometheus.Registry // The metrics of member and clientNode.

	client       *client.Client
	remote       *dmutex.Locker  // It uses client.
	unauthorized *client.Client  // Its API token is wrong.
	pooled       *http.Transport // It opens as many connections as it needs.
	single       *http.Transport // It has one connection, which stays open between the measurements.
	held         lasting
}

func newParticipants(t *testing.T, k kind) *participants {
	p := &participants{kind: k, t: t, members: []string{"agent", "member", "rival"}, hosts: make(map[string]*simhost.Process)}
	names := []string{"agent", "member", "rival", "spare", "app", "caller", "guest"}
	p.Cluster = simhost.NewCluster(t, simhost.Options{Machines: names, Seed: 1, Dir: t.TempDir(), MaxConns: 4 * fillers})
	for _, name := range names {
		machine := p.Net.Machine(name)
		machine.Limits.ClockError = ttl / 2
		machine.Limits.Marks = waveSize
		if k.small {
			machine.Limits.Values = smallStore
			machine.Limits.Tokens = 1
		}
		machine.RealDisk = !k.small // A disk in memory would count as heap, but only that one can fail.
		p.hosts[name] = p.NewProcess(name)
	}
	if k.tls {
		ca := testca.New(p.t)
		for _, name := range []string{"agent", "member", "rival"} {
			ca.Write(p.keys(name), ca.Member("dmutex", name))
		}
		ca.Write(p.keys("app"), ca.Client("dmutex", "app"))
	}
	if k.stateless {
		p.members[0] = "spare"
		p.startNode("spare")
	}
	p.startAgent()
	p.member = p.startNode("member")
	p.rival = p.startNode("rival")
	p.clientNode = p.startNode("app")
	p.metrics = prometheus.NewRegistry()
	for _, n := range []*dmutex.Node{p.member, p.clientNode} {
		prometheus.WrapRegistererWith(prometheus.Labels{"instance": n.Name()}, p.metrics).MustRegister(metrics.NewCollector(n))
	}
	p.check(p.member.Init(t.Context()))
	time.Sleep(2 * ttl)
	p.connect()
	if k.lasting {
		p.runWave(row{"setup", "lasting leases", p.held.acquire}, 1)
	}
	return p
}

func (p *participants) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// freshName returns a name that has not been used. All names have the same length.
func (p *participants) freshName() string { return fmt.Sprintf("n%07d", p.names.Add(1)) }

// config returns the configuration of a node of the library.
func (p *participants) config(name string, isClient bool) dmutex.Config {
	cfg := dmutex.Config{Credentials: dmutex.Insecure()}
	cfg.Name = name
	cfg.LeaseTTL = ttl
	if isClient {
		cfg.Role = dmutex.RoleClient
	}
	for _, member := range p.members {
		cfg.Peers = append(cfg.Peers, dmutex.Peer{Name: member, Addr: p.Addr(member, dmutex.DefaultPort)})
	}
	if !isClient && !p.stateless {
		cfg.StateDir = p.Path(name)
	}
	cfg.NoStateDir = !isClient && p.stateless
	return cfg
}

// startNode starts a node of the library on the machine with the same name.
func (p *participants) startNode(name string) *dmutex.Node {
	cfg := p.config(name, name == "app")
	if p.tls {
		cfg.Credentials = dmutex.KeyDir(p.keys(name))
	}
	switch name {
	case "member":
		log := logrus.New()
		log.SetOutput(io.Discard)
		cfg.Logger = log
	case "app":
		cfg.Slog = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{Level: slog.LevelDebug}))
		cfg.OnEvent = func(status.Event) {}
	}
	n := p.StartNode(p.hosts[name], cfg)
	if name == "member" {
		p.keyedMember = n
	}
	return n
}

// keys returns the directory with the credentials of a node.
func (p *participants) keys(name string) string { return p.Path("keys/" + name) }

// startAgent runs the command "dmutex agent" until the test ends.
func (p *participants) startAgent() {
	p.setTokens()
	settings := simhost.Settings{
		Name:       "agent",
		Peers:      p.Peers(p.members),
		TTL:        ttl,
		TokenFile:  p.Path("tokens"),
		Monitoring: true,
	}
	if p.stateless {
		settings.Client, settings.LogLevel, settings.LogFormat = true, "debug", "json"
	} else {
		settings.StateDir = p.Path("agent")
	}
	if p.tls {
		settings.Keys = p.keys("agent")
	}
	var log lastLine
	p.StartAgent(p.t.Context(), p.hosts["agent"], simhost.AgentOptions{Settings: &settings, Log: &log})
	p.t.Cleanup(func() {
		if status := p.hosts["agent"].Status(); status != 0 {
			p.t.Errorf("the agent has exited with %d: %s", status, log.text[:log.length])
		}
		time.Sleep(settleTime) // No goroutine may outlive the bubble.
	})
}

// setTokens writes the agent's file of API tokens, with the usual ones and some more.
func (p *participants) setTokens(more ...string) {
	tokens := append(more, adminToken, tokenFor("lock", "n"))
	p.check(os.WriteFile(p.Path("tokens"), []byte(strings.Join(tokens, "\n")), 0o600))
	p.check(os.WriteFile(p.Path("token"), []byte(adminToken), 0o600))
}

// connect creates the callers of the agent.
func (p *participants) connect() {
	p.client = client.New(p.clientConfig(p.hosts["caller"].Process))
	p.remote = lab.Connect(p.client)
	wrong := p.clientConfig(p.hosts["caller"].Process)
	wrong.TokenFile = ""
	wrong.Token = tokenFor("admin", "wrong")
	p.unauthorized = client.New(wrong)
	p.pooled = &http.Transport{DialContext: p.hosts["caller"].Dial, MaxIdleConnsPerHost: waveSize}
	p.single = &http.Transport{DialContext: p.hosts["agent"].Dial, MaxConnsPerHost: 1}
}

func (p *participants) clientConfig(from *lab.Process) client.Config {
	return client.Config{
		Addr: "http://" + p.Addr("agent", simhost.APIPort), TokenFile: p.Path("token"), Host: "caller", Dial: from.Dial, IsOwnIP: func(netip.Addr) bool { return false },
	}
}

// lastLine is a log that keeps only its last line, in constant space.
type lastLine struct {
	text   [1024]byte
	length int
}

func (l *lastLine) Write(line []byte) (int, error) {
	l.length = copy(l.text[:], line)
	return len(line), nil
}
