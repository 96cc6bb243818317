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

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/transport/lab/freeport"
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

// nameserver is a real DNS server (knotd) behind a proxy. The proxy records each DNS update, and
// can intercept an update so that the test decides when knotd receives it.
type nameserver struct {
	knotAddr      string        // The address of knotd on loopback.
	interceptNext chan struct{} // Contains a value if the proxy must intercept the next update.
	intercepted   chan *message // Receives the intercepted update.

	mu      sync.Mutex
	updates []update
}

// message is a DNS message that the proxy has received.
type message struct {
	dns.Msg
	raw       []byte         // The original bytes, which the TSIG signature covers.
	from      string         // The IP address of the sender.
	received  time.Time      // When the proxy received the message.
	abandoned chan time.Time // Reports when the sender of an intercepted update disconnected.
}

// update is a DNS update that knotd has answered.
type update struct {
	*message
	answered time.Time // When the proxy received knotd's response.
	rcode    int       // The response code, which shows whether knotd applied the update.
	addrs    []string  // The addresses in the record after the update.
}

// startNameserver starts a name server on the given host. Its record for www.example.com initially
// contains addrs.
func (c *cluster) startNameserver(host string, addrs []string) *nameserver {
	n := &nameserver{knotAddr: freeport.Addrs(c.t, 1)[0], interceptNext: make(chan struct{}, 1), intercepted: make(chan *message, 1)}
	// The path of t.TempDir would be too long for knotd's Unix socket.
	dir, err := os.MkdirTemp("", "knot")
	c.must(err)
	c.t.Cleanup(func() { os.RemoveAll(dir) })
	zone := "@ SOA ns admin 0 60 60 60 60\n@ NS ns.example.net.\nwww A " + strings.Join(addrs, "\nwww A ") + "\n"
	config := strings.ReplaceAll(fmt.Sprintf(knotConfig, strings.Replace(n.knotAddr, ":", "@", 1)), ": .", ": "+dir)
	c.must(os.WriteFile(filepath.Join(dir, "example.com.zone"), []byte(zone), 0o600))
	c.must(os.WriteFile(filepath.Join(dir, "knot.conf"), []byte(config), 0o600))
	c.daemon("knotd", exec.Command("knotd", "-c", filepath.Join(dir, "knot.conf")))
	poll.Until(c.t, patience, "knotd answers", func() bool { return n.addresses() != nil })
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

// serve forwards or intercepts the one message of a connection.
func (n *nameserver) serve(conn *dns.Conn) {
	defer conn.Close()
	raw, err := conn.ReadMsgHeader(nil)
	m := &message{raw: raw, from: ipOf(conn.RemoteAddr().String()), received: time.Now(), abandoned: make(chan time.Time, 1)}
	if err != nil || m.Unpack(raw) != nil {
		return
	}
	if m.Opcode == dns.OpcodeUpdate {
		select {
		case <-n.interceptNext:
			n.intercepted <- m
			conn.ReadMsg() // This blocks until the sender closes the connection.
			m.abandoned <- time.Now()
			return
		default:
		}
	}
	if answer, err := n.forward(m); err == nil {
		conn.Write(answer)
	}
}

// forward sends a message to knotd, and returns the response. It records the message if it is an
// update.
func (n *nameserver) forward(m *message) ([]byte, error) {
	conn, err := dns.Dial("tcp", n.knotAddr)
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

// forwarded returns the updates that knotd has answered so far, including those that it refused.
func (n *nameserver) forwarded() []update {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.updates)
}

// query asks knotd for the records of a name, and returns the given field of each record. It
// returns nil if knotd does not answer.
func (n *nameserver) query(name string, kind uint16, field int) (values []string) {
	if answer, _, err := (&dns.Client{Net: "tcp", Timeout: patience}).Exchange(new(dns.Msg).SetQuestion(name, kind), n.knotAddr); err == nil {
		for _, rr := range answer.Answer {
			values = append(values, dns.Field(rr, field))
		}
	}
	return values
}

// addresses returns the current addresses of www.example.com.
func (n *nameserver) addresses() []string { return n.query("www.example.com.", dns.TypeA, 1) }

// serial returns the serial number of the zone. It starts at zero, so it equals the number of
// updates that have changed the zone.
func (n *nameserver) serial() string {
	return strings.Join(n.query("example.com.", dns.TypeSOA, 3), "")
}

func ipOf(addr string) string {
	ip, _, _ := net.SplitHostPort(addr)
	return ip
}
