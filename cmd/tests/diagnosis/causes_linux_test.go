package diagnosis

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/simhost"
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
	prepare func(op *operator)
	// victim is a node that has no quorum, and want matches the cause in its outputs.
	victim, want string
	// witness, if set, is a member that keeps its quorum, and wantThere matches the cause there.
	witness, wantThere string
}

func causes() []cause {
	expire := func(names ...string) func(*operator) {
		return func(op *operator) { op.issue(op.ca, shortLife, names...) }
	}
	foreign := func(name string) func(*operator) { return func(op *operator) { op.issue(op.newCA(year), year, name) } }
	plain := func(names ...string) func(*operator) {
		return func(op *operator) {
			for _, name := range names {
				op.must(os.RemoveAll(op.Path(name)))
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
			"CA expires", func(op *operator) { op.issue(op.newCA(shortLife), year, "h1", "h2", "h3", edge) },
			"h1", "certificate of this node's CA has expired", "", "",
		},
		{"foreign CA at the first start", foreign("h1"), "h1", "certificates? of h[23, h]+ (is|are) from a CA", "", ""},
		{"client with a foreign CA", foreign(edge), edge, "certificates? of h[123, h]+ (is|are) from a CA", "", ""},
		{"only the others distrust the CA", func(op *operator) {
			other := op.newCA(year)
			op.issue(other, year, "h1")
			op.WriteFile("h1/"+mtls.CAFile, string(other.PEM)+string(op.ca.PEM))
		}, "h1", "certificate of this node is rejected", "", ""},
		{
			"certificates are not valid yet", func(op *operator) { op.impersonate(time.Hour, map[string]string{"h2": "h2", "h3": "h3"}) },
			"h1", "certificates? of h[23, h]+ (is|are) not valid yet", "", "",
		},
		{
			"certificates are swapped", func(op *operator) { op.impersonate(0, map[string]string{"h2": "h3", "h3": "h2"}) },
			"h1", "[Aa]nother node answers at the address of h[23]", "", "",
		},
		{"another secret at the first start", func(op *operator) {
			op.share("h2", "h3", edge)
			op.share("h1")
		}, "h1", "secret of this node differs from that of h[23]", "", ""},
		{"client with another secret", func(op *operator) {
			op.share("h1", "h2", "h3")
			op.share(edge)
		}, edge, "secret of this node differs from that of h[123]", "", ""},
		{"a secret among certificates", func(op *operator) { op.share(edge) }, edge, "secret of this node differs from that of h[123]", "", ""},
		{"TLS only here", plain("h2", "h3", edge), "h1", "TLS is configured on this node, but not on h[23]", "", ""},
		{"TLS only there", plain(edge), edge, "TLS is configured on h[123, h]+, but not on this node", "", ""},
	}
}

// impersonate answers handshakes at the addresses of members with certificates that no agent would
// present. The map has the name in the certificate of each member.
func (op *operator) impersonate(validIn time.Duration, names map[string]string) {
	for member, name := range names {
		pair := *op.ca.KeyPair(op.ca.Member("dmutex", name, func(cert *x509.Certificate) { cert.NotBefore = time.Now().Add(validIn) }))
		p := op.newProcess(member)
		op.agents[member] = p
		listener, err := p.Listen("tcp", op.Net.Machine(member).Addr(simhost.PeerPort))
		op.must(err)
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				_ = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{mtls.Protocol}}).Handshake()
				_ = conn.Close()
			}
		}()
	}
}

// statusOutputs returns the outputs that describe the members, by their source.
func (op *operator) statusOutputs(name string) map[string]string {
	page, _ := op.node(name).Inspect(op.t.Context())
	return map[string]string{
		"status":      op.command(name, "status"),
		"members":     op.command(name, "members"),
		"locks x":     op.command(name, "locks x"),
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
func (op *operator) calls(name string) []call {
	command := func(line string) call { return call{line, func() string { return op.command(name, line) }} }
	library := func(source string, f func(ctx context.Context, n *dmutex.Node) error) call {
		return call{source, func() string {
			return op.limited(func(ctx context.Context) error { return f(ctx, op.node(name)) })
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
func (op *operator) failures(name string) map[string]string {
	outputs := make(map[string]string)
	for _, call := range op.calls(name) {
		outputs[call.source] = call.output()
	}
	return outputs
}

// expect checks that each output has a match for want, and none for wrong.
func (op *operator) expect(name string, outputs map[string]string, want, wrong string) {
	op.t.Helper()
	for source, text := range outputs {
		if claim := regexp.MustCompile(wrong).FindString(text); claim != "" {
			op.t.Errorf("%s on %s claims %q: %s", source, name, claim, text)
		} else if !regexp.MustCompile(want).MatchString(text) {
			op.t.Errorf("%s on %s does not match %q: %s", source, name, want, text)
		}
	}
}

// expectCause checks the outputs of a node, and its log. The summary of the status and the first
// warning of the log must begin with the cause.
func (op *operator) expectCause(name string, outputs map[string]string, want string) {
	op.t.Helper()
	op.expect(name, outputs, want, otherCauses)
	op.expect(name, map[string]string{"status": outputs["status"], "status page": outputs["status page"]}, "^(The )?"+want, otherCauses)
	log := op.agents[name].log()
	if _, later, joined := strings.Cut(log, "is committed"); joined { // Until then, a client rightly names init.
		log = later
	}
	op.expect(name, map[string]string{"log": log}, want, otherCauses)
	first := regexp.MustCompile(`level=warning msg=.*`).FindString(op.agents[name].log())
	op.expect(name, map[string]string{"first warning": first}, `msg="[^"]*(certificate|secret|TLS|another node)`, otherCauses)
}

func TestEveryOutputNamesTheCause(t *testing.T) {
	testsize.LeaveToCI(t)
	for _, cause := range causes() {
		t.Run(cause.name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(op *operator) {
				cause.prepare(op)
				for _, name := range append(members(), edge) {
					if op.agents[name] == nil {
						op.start(name)
					}
				}
				if strings.Contains(cause.want, "expired") {
					time.Sleep(recheck)
				}
				time.Sleep(quietPeriod)
				op.expect(cause.victim, op.failures(cause.victim), cause.want, otherCauses)
				op.expectCause(cause.victim, op.statusOutputs(cause.victim), cause.want)
				if cause.witness != "" {
					op.expectCause(cause.witness, op.statusOutputs(cause.witness), cause.wantThere)
				}
			})
		})
	}
}

func TestHoldersAndWaitersLearnTheCause(t *testing.T) {
	simulate(t, func(op *operator) {
		op.issue(op.ca, shortLife, "h2", "h3")
		op.start(members()...)
		lease, err := op.node("h1").Mutex("x").Lock(op.t.Context())
		op.must(err)
		defer lease.Unlock()
		var mu sync.Mutex
		var waiting status.Waiting
		onWaiting := dmutex.WithProgress(func(w status.Waiting) {
			mu.Lock()
			defer mu.Unlock()
			waiting = w
		})
		go func() { _, _ = op.node("h1").Mutex("x", onWaiting).Lock(op.t.Context()) }()
		time.Sleep(recheck + 5*time.Second)
		mu.Lock()
		defer mu.Unlock()
		op.expect("h1", map[string]string{
			"the loss": fmt.Sprint(context.Cause(lease.Context())), "the wait": waiting.String(), "events": op.command("h1", "events"),
		}, "certificates of h2, h3 have expired", "no answer|is running at")
	})
}

// An agent starts with an expired certificate, names only that cause, and joins once the
// certificate is renewed. The renewal needs no other member.
func TestAgentStartsAfterItsCertificateHasExpired(t *testing.T) {
	testsize.LeaveToCI(t)
	simulate(t, func(op *operator) {
		op.issue(op.ca, shortLife, members()...)
		op.start(members()...)
		time.Sleep(shortLife + recheck)
		op.stop("h3", os.Kill)
		op.stop("h1", os.Kill)
		op.start("h1")
		time.Sleep(startupWait)
		outputs := op.statusOutputs("h1")
		outputs["log"] = op.agents["h1"].log()
		op.expect("h1", outputs, "certificate of this node has expired", otherCauses)

		op.issue(op.ca, year, "h1", "h2")
		op.agents["h1"].Signal(syscall.SIGHUP)
		op.agents["h2"].Signal(syscall.SIGHUP)
		time.Sleep(2 * startupWait)
		lease, err := op.node("h1").Mutex("x").TryLock(op.t.Context())
		op.must(err)
		op.must(lease.Unlock())
	})
}

// A cause is reported only for the members that it concerns, and only while it lasts.
func TestCausesChange(t *testing.T) {
	simulate(t, func(op *operator) {
		op.start(members()...)
		time.Sleep(3 * startupWait)
		op.stop("h2", os.Interrupt)
		op.issue(op.newCA(year), year, "h2")
		op.start("h2")
		op.stop("h3", os.Kill)
		time.Sleep(5 * time.Second)
		try := func() map[string]string { return map[string]string{"lock": op.command("h1", "lock x --try")} }
		op.expect("h1", try(), "certificate of h2 is from a CA.*no answer from h3", "no answer from h2")
		op.expect("h1", map[string]string{"status": op.command("h1", "status")}, "^The certificate of h2.*network on h3", "network on h2|this host")

		op.stop("h2", os.Kill)
		time.Sleep(2 * time.Second)
		op.expect("h1", try(), "no answer from h2, h3", "certificate")

		op.issue(op.ca, year, "h2")
		op.start("h2", "h3")
		time.Sleep(time.Minute)
		op.expect("h1", op.statusOutputs("h1"), "", "certificate|refused")
		op.expect("h1", map[string]string{"log": op.agents["h1"].log()}, "no longer refused", "panic")
	})
}
