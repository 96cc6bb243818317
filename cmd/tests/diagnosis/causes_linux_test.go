package diagnosis

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/mtls"
)

const (
	// silence matches the claims that members are down, and the advice for that.
	silence = `no answer|(does|do) not answer|(is|are|\]) down|down or starting|reaches no|network|start the (agent|missing)|is running at`
	// otherCauses matches all claims that are wrong while certificates are refused.
	otherCauses = silence + `|no longer refused|recently been refused|is stopping|disk|dmutex init`
	// shortLife is the life of a certificate that expires during a test.
	shortLife = 30 * time.Second
	// recheck is the longest time for which a connection outlives a certificate.
	recheck = time.Minute + 5*time.Second
	// quietPeriod exceeds the time after which the log reports the end of a condition.
	quietPeriod = 22 * time.Second
)

// cause is a problem that keeps some nodes from connecting to members.
type cause struct {
	name string
	// prepare runs before the agents start.
	prepare func(c *cluster)
	// victim is a node that has no quorum, and want matches the cause in its outputs.
	victim, want string
	// witness, if set, is a member that keeps its quorum, and wantThere matches the cause there.
	witness, wantThere string
}

func causes() []cause {
	expire := func(names ...string) func(*cluster) { return func(c *cluster) { c.issue(c.ca, shortLife, names...) } }
	foreign := func(name string) func(*cluster) { return func(c *cluster) { c.issue(c.newCA(year), year, name) } }
	plain := func(names ...string) func(*cluster) {
		return func(c *cluster) {
			for _, name := range names {
				c.must(os.RemoveAll(c.path(name)))
			}
		}
	}
	const ownExpired = "certificate of this node has expired"
	return []cause{
		{"own certificate expires", expire("h1"), "h1", ownExpired, "h2", "certificate of h1 has expired"},
		{"certificate of a client expires", expire(edge), edge, ownExpired, "", ""},
		{"certificates of the others expire", expire("h2", "h3"), "h1", "certificates? of h[23, h]+ ha(s|ve) expired", "", ""},
		{"all certificates expire", expire("h1", "h2", "h3"), "h1", ownExpired, "", ""},
		{
			"CA expires", func(c *cluster) { c.issue(c.newCA(shortLife), year, "h1", "h2", "h3", edge) },
			"h1", "certificate of this node's CA has expired", "", "",
		},
		{"foreign CA at the first start", foreign("h1"), "h1", "certificates? of h[23, h]+ (is|are) from a CA", "", ""},
		{"client with a foreign CA", foreign(edge), edge, "certificates? of h[123, h]+ (is|are) from a CA", "", ""},
		{"only the others distrust the CA", func(c *cluster) {
			other := c.newCA(year)
			c.issue(other, year, "h1")
			c.write("h1/"+mtls.CAFile, slices.Concat(other.PEM, c.ca.PEM))
		}, "h1", "certificate of this node is rejected", "", ""},
		{
			"certificates are not valid yet", func(c *cluster) { c.impersonate(time.Hour, map[string]string{"h2": "h2", "h3": "h3"}) },
			"h1", "certificates? of h[23, h]+ (is|are) not valid yet", "", "",
		},
		{
			"certificates are swapped", func(c *cluster) { c.impersonate(0, map[string]string{"h2": "h3", "h3": "h2"}) },
			"h1", "[Aa]nother node answers at the address of h[23]", "", "",
		},
		{"another secret at the first start", func(c *cluster) {
			c.share("h2", "h3", edge)
			c.share("h1")
		}, "h1", "secret of this node differs from that of h[23]", "", ""},
		{"client with another secret", func(c *cluster) {
			c.share("h1", "h2", "h3")
			c.share(edge)
		}, edge, "secret of this node differs from that of h[123]", "", ""},
		{"a secret among certificates", func(c *cluster) { c.share(edge) }, edge, "secret of this node differs from that of h[123]", "", ""},
		{"TLS only here", plain("h2", "h3", edge), "h1", "TLS is configured on this node, but not on h[23]", "", ""},
		{"TLS only there", plain(edge), edge, "TLS is configured on h[123, h]+, but not on this node", "", ""},
	}
}

// impersonate answers handshakes at the addresses of members with certificates that no agent would
// present. The map has the name in the certificate of each member.
func (c *cluster) impersonate(validIn time.Duration, names map[string]string) {
	for member, name := range names {
		pair := *c.ca.KeyPair(c.ca.Member("dmutex", name, func(cert *x509.Certificate) { cert.NotBefore = time.Now().Add(validIn) }))
		p := c.newProcess(member)
		c.agents[member] = p
		listener, err := p.Listen("tcp", c.net.Machine(member).Addr(peerPort))
		c.must(err)
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				_ = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{mtls.Protocol}}).Handshake()
				_ = conn.Close()
			}
		}()
	}
}

// statusOutputs returns the outputs that describe the members, by their source.
func (c *cluster) statusOutputs(name string) map[string]string {
	page, _ := c.node(name).Inspect(c.t.Context())
	return map[string]string{
		"status":      c.command(name, "status"),
		"members":     c.command(name, "members"),
		"locks x":     c.command(name, "locks x"),
		"status page": fmt.Sprint(page.Summary, page.Membership.Pending, page.Warnings),
	}
}

// call is a command or a call of the library that needs a quorum.
type call struct {
	source string
	output func() string
}

// calls returns all kinds of calls on a node. The queries come first, so that they see no trace of
// a waiter.
func (c *cluster) calls(name string) []call {
	command := func(line string) call { return call{line, func() string { return c.command(name, line) }} }
	library := func(source string, f func(ctx context.Context, n *dmutex.Node) error) call {
		return call{source, func() string {
			return c.limited(func(ctx context.Context) error { return f(ctx, c.node(name)) })
		}}
	}
	return []call{
		command("locks"), command("locks x/"), command("tree x"), command("values"), command("jobs"), command("value x"),
		library("Ready", func(_ context.Context, n *dmutex.Node) error { return n.Ready() }),
		library("Inspect", func(ctx context.Context, n *dmutex.Node) error { _, err := n.Inspect(ctx); return err }),
		library("Watch", func(ctx context.Context, n *dmutex.Node) error {
			for _, err := range n.Mutex("h").Watch(ctx) {
				return err
			}
			return nil
		}),
		library("Lock", func(ctx context.Context, n *dmutex.Node) error { _, err := n.Mutex("g").Lock(ctx); return err }),
		command("lock a --try"), command("lock b --wait 6s"),
		command("lock c --shared --wait 6s"), command("lock d --limit 2 --wait 6s"),
	}
}

// failures returns the outputs of all calls, by their source. Each call runs alone, because the
// output of a query can repeat the diagnosis of a concurrent waiter.
func (c *cluster) failures(name string) map[string]string {
	outputs := make(map[string]string)
	for _, call := range c.calls(name) {
		outputs[call.source] = call.output()
	}
	return outputs
}

// expect checks that each output has a match for want, and none for wrong.
func (c *cluster) expect(name string, outputs map[string]string, want, wrong string) {
	c.t.Helper()
	for source, text := range outputs {
		if claim := regexp.MustCompile(wrong).FindString(text); claim != "" {
			c.t.Errorf("%s on %s claims %q: %s", source, name, claim, text)
		} else if !regexp.MustCompile(want).MatchString(text) {
			c.t.Errorf("%s on %s does not match %q: %s", source, name, want, text)
		}
	}
}

// expectCause checks the outputs of a node, and its log. The summary of the status and the first
// warning of the log must begin with the cause.
func (c *cluster) expectCause(name string, outputs map[string]string, want string) {
	c.t.Helper()
	c.expect(name, outputs, want, otherCauses)
	c.expect(name, map[string]string{"status": outputs["status"], "status page": outputs["status page"]}, "^(The )?"+want, otherCauses)
	log := c.agents[name].log()
	if _, later, joined := strings.Cut(log, "is committed"); joined { // Until then, a client rightly names init.
		log = later
	}
	c.expect(name, map[string]string{"log": log}, want, otherCauses)
	first := regexp.MustCompile(`level=warning msg=.*`).FindString(c.agents[name].log())
	c.expect(name, map[string]string{"first warning": first}, `msg="[^"]*(certificate|secret|TLS|another node)`, otherCauses)
}

func TestEveryOutputNamesTheCause(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, cause := range causes() {
		t.Run(cause.name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(c *cluster) {
				cause.prepare(c)
				for _, name := range append(members(), edge) {
					if c.agents[name] == nil {
						c.start(name)
					}
				}
				if strings.Contains(cause.want, "expired") {
					time.Sleep(recheck)
				}
				time.Sleep(quietPeriod)
				c.expect(cause.victim, c.failures(cause.victim), cause.want, otherCauses)
				c.expectCause(cause.victim, c.statusOutputs(cause.victim), cause.want)
				if cause.witness != "" {
					c.expectCause(cause.witness, c.statusOutputs(cause.witness), cause.wantThere)
				}
			})
		})
	}
}

func TestHoldersAndWaitersLearnTheCause(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.issue(c.ca, shortLife, "h2", "h3")
		c.start(members()...)
		lease, err := c.node("h1").Mutex("x").Lock(c.t.Context())
		c.must(err)
		defer lease.Unlock()
		var mu sync.Mutex
		var waiting status.Waiting
		onWaiting := dmutex.WithProgress(func(w status.Waiting) {
			mu.Lock()
			defer mu.Unlock()
			waiting = w
		})
		go func() { _, _ = c.node("h1").Mutex("x", onWaiting).Lock(c.t.Context()) }()
		time.Sleep(recheck + 5*time.Second)
		mu.Lock()
		defer mu.Unlock()
		c.expect("h1", map[string]string{
			"the loss": fmt.Sprint(context.Cause(lease.Context())), "the wait": waiting.String(), "events": c.command("h1", "events"),
		}, "certificates of h2, h3 have expired", "no answer|is running at")
	})
}

// An agent starts with an expired certificate, names only that cause, and joins once the
// certificate is renewed. The renewal needs no other member.
func TestAgentStartsAfterItsCertificateHasExpired(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.issue(c.ca, shortLife, members()...)
		c.start(members()...)
		time.Sleep(shortLife + recheck)
		c.stop("h3", os.Kill)
		c.stop("h1", os.Kill)
		c.start("h1")
		time.Sleep(startupWait)
		outputs := c.statusOutputs("h1")
		outputs["log"] = c.agents["h1"].log()
		c.expect("h1", outputs, "certificate of this node has expired", otherCauses)

		c.issue(c.ca, year, "h1", "h2")
		c.agents["h1"].Signal(syscall.SIGHUP)
		c.agents["h2"].Signal(syscall.SIGHUP)
		time.Sleep(2 * startupWait)
		lease, err := c.node("h1").Mutex("x").TryLock(c.t.Context())
		c.must(err)
		c.must(lease.Unlock())
	})
}

// A cause is reported only for the members that it concerns, and only while it lasts.
func TestCausesChange(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.start(members()...)
		time.Sleep(3 * startupWait)
		c.stop("h2", os.Interrupt)
		c.issue(c.newCA(year), year, "h2")
		c.start("h2")
		c.stop("h3", os.Kill)
		time.Sleep(5 * time.Second)
		try := func() map[string]string { return map[string]string{"lock": c.command("h1", "lock x --try")} }
		c.expect("h1", try(), "certificate of h2 is from a CA.*no answer from h3", "no answer from h2")
		c.expect("h1", map[string]string{"status": c.command("h1", "status")}, "^The certificate of h2.*network on h3", "network on h2|this host")

		c.stop("h2", os.Kill)
		time.Sleep(2 * time.Second)
		c.expect("h1", try(), "no answer from h2, h3", "certificate")

		c.issue(c.ca, year, "h2")
		c.start("h2", "h3")
		time.Sleep(time.Minute)
		c.expect("h1", c.statusOutputs("h1"), "", "certificate|refused")
		c.expect("h1", map[string]string{"log": c.agents["h1"].log()}, "no longer refused", "panic")
	})
}
