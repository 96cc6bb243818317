//go:build acceptance && linux

package acceptance

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/treequorum/dmutex/cmd/internal/freeport"
	"github.com/treequorum/dmutex/cmd/internal/poll"
)

const (
	tsigSecret = "b25seSBmb3IgdGVzdHM="
	knotConfig = `
server:
  rundir: .
  listen: %s
database:
  storage: .
key:
  - id: failover
    algorithm: hmac-sha256
    secret: ` + tsigSecret + `
acl:
  - id: failover
    key: failover
    action: update
zone:
  - domain: example.com
    storage: .
    acl: failover
`
)

// nameserver is knotd behind a proxy, which takes note of updates and can hold one back.
type nameserver struct {
	knot string
	trap chan struct{} // has an item if the next update is to be held back
	held chan *message

	mu      sync.Mutex
	updates []update
}

// message is one that came to the proxy.
type message struct {
	dns.Msg
	raw    []byte // as it was signed
	from   string // an IP address
	came   time.Time
	gaveUp chan time.Time // when the sender of a held update closed its connection
}

// update is a message that knotd has answered, and what was in the record then.
type update struct {
	*message
	done  time.Time
	rcode int
	left  []string
}

// startNameserver serves www.example.com with these addresses on a host.
func (c *cluster) startNameserver(host string, addrs []string) *nameserver {
	free, err := freeport.Addrs(1)
	c.must(err)
	n := &nameserver{knot: free[0], trap: make(chan struct{}, 1), held: make(chan *message, 1)}
	dir, err := os.MkdirTemp("", "knot") // the path of its socket must be short
	c.must(err)
	c.t.Cleanup(func() { os.RemoveAll(dir) })
	zone := "@ SOA ns admin 0 60 60 60 60\n@ NS ns.example.net.\nwww A " + strings.Join(addrs, "\nwww A ") + "\n"
	config := strings.ReplaceAll(fmt.Sprintf(knotConfig, strings.Replace(n.knot, ":", "@", 1)), ": .", ": "+dir)
	c.must(os.WriteFile(filepath.Join(dir, "example.com.zone"), []byte(zone), 0o600))
	c.must(os.WriteFile(filepath.Join(dir, "knot.conf"), []byte(config), 0o600))
	c.daemon("knotd", exec.Command("knotd", "-c", filepath.Join(dir, "knot.conf")))
	poll.Until(c.t, patience, "knotd", func() bool { return n.addresses() != nil })
	l, err := c.Listen(host, 53)
	c.must(err)
	c.t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go n.serve(&dns.Conn{Conn: conn})
		}
	}()
	return n
}

func (n *nameserver) serve(conn *dns.Conn) {
	defer conn.Close()
	raw, err := conn.ReadMsgHeader(nil)
	m := &message{raw: raw, from: ipOf(conn.RemoteAddr().String()), came: time.Now(), gaveUp: make(chan time.Time, 1)}
	if err != nil || m.Unpack(raw) != nil {
		return
	}
	if m.Opcode == dns.OpcodeUpdate {
		select {
		case <-n.trap:
			n.held <- m
			conn.ReadMsg()
			m.gaveUp <- time.Now()
			return
		default:
		}
	}
	if answer, err := n.pass(m); err == nil {
		conn.Write(answer)
	}
}

// pass gives a message to knotd, and returns its answer.
func (n *nameserver) pass(m *message) ([]byte, error) {
	conn, err := dns.Dial("tcp", n.knot)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(patience))
	conn.Write(m.raw)
	var header dns.Header
	answer, err := conn.ReadMsgHeader(&header)
	if err == nil && m.Opcode == dns.OpcodeUpdate {
		u := update{m, time.Now(), int(header.Bits & 0xf), n.addresses()}
		n.mu.Lock()
		defer n.mu.Unlock()
		n.updates = append(n.updates, u)
	}
	return answer, err
}

func (n *nameserver) passed() []update {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.updates)
}

// lookUp returns one field of each record; nil if knotd does not answer.
func (n *nameserver) lookUp(name string, kind uint16, field int) (values []string) {
	if answer, _, err := (&dns.Client{Net: "tcp", Timeout: patience}).Exchange(new(dns.Msg).SetQuestion(name, kind), n.knot); err == nil {
		for _, rr := range answer.Answer {
			values = append(values, dns.Field(rr, field))
		}
	}
	return values
}

func (n *nameserver) addresses() []string { return n.lookUp("www.example.com.", dns.TypeA, 1) }

// serial is how often the zone has changed.
func (n *nameserver) serial() string {
	return strings.Join(n.lookUp("example.com.", dns.TypeSOA, 3), "")
}

func ipOf(addr string) string {
	ip, _, _ := net.SplitHostPort(addr)
	return ip
}
