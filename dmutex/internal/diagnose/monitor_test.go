package diagnose

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/problem"
	"github.com/treequorum/dmutex/dmutex/x/wallclock"
	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/membership"
	"github.com/treequorum/dmutex/transport"
	"github.com/treequorum/dmutex/transport/lab/testca"
	"github.com/treequorum/dmutex/transport/mtls"
)

// fakeMember is the member a as its monitor sees it. A test changes its view and its network.
type fakeMember struct {
	*View

	t        *testing.T
	events   []status.Event
	refusal  mtls.Reason // why b refuses connections
	missing  string
	resolver *transport.Resolver
}

// withFakeMember runs a test on the view of a healthy cluster of a, b and c.
func withFakeMember(t *testing.T, test func(*fakeMember)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &fakeMember{t: t, View: &View{wall: time.Now(), clocks: wallclock.At(time.Now())}}
		r.Core = node.Status{
			Name: "a", Majority: 2, Voter: true, Settled: true,
			HasQuorum: true, HasDirectories: true, StoresValues: true, StoresNewValues: true, StoresNewJobs: true,
			Membership: membership.Status{Version: 1, Role: membership.RoleVoter, Voters: []string{"a", "b", "c"}},
			Peers:      []node.PeerStatus{{Name: "a", Self: true, Up: true}, {Name: "b", Up: true}, {Name: "c", Up: true}},
		}
		r.monitor = NewMonitor(Subject{
			Name:    "a",
			Network: r,
			TTL:     func() time.Duration { return 15 * time.Second },
			Emit:    func(e status.Event) { r.events = append(r.events, e) },
		})
		defer func() { r.resolver.Close() }()
		test(r)
	})
}

func (*fakeMember) Addresses() map[string]string {
	return map[string]string{"a": "a:1", "b": "b:1", "c": "c:1", "d": "10.0.0.4:1"}
}

func (r *fakeMember) Refusal(member string) mtls.Reason {
	return map[string]mtls.Reason{"b": r.refusal}[member]
}

func (r *fakeMember) MissingAddress() string { return r.missing }

func (r *fakeMember) LookupFailure(addr string) (time.Time, error) {
	return r.resolver.LookupFailure(addr)
}

// pass lets time pass, and calls each function once a second. It returns the events since the
// previous call, without the notices.
func (r *fakeMember) pass(d time.Duration, each ...func(*fakeMember)) (events []status.Event) {
	for range d / time.Second {
		for _, f := range each {
			f(r)
		}
		r.monitor.Check(r.View)
		time.Sleep(time.Second)
	}
	events, r.events = r.events, nil
	return slices.DeleteFunc(events, func(e status.Event) bool { return e.Kind == status.EventNotice })
}

// resolveWith makes all lookups fail while *err is not nil.
func (r *fakeMember) resolveWith(err *error) {
	if r.resolver == nil {
		r.resolver = transport.NewResolver(func(context.Context, string) ([]netip.AddrPort, error) {
			if *err != nil {
				return nil, *err
			}
			return []netip.AddrPort{netip.MustParseAddrPort("10.0.0.2:1")}, nil
		})
	}
}

func (r *fakeMember) loseQuorum() {
	r.Core.HasQuorum, r.Core.Peers[1].Up, r.Core.Peers[2].Up = false, false, false
}

func refuse(reason mtls.Reason) func(*fakeMember) {
	return func(r *fakeMember) {
		r.Core.Peers[1].Up, r.refusal = false, reason
		r.monitor.TLSRefused(mtls.Error{Reason: reason}, "b", new(net.TCPAddr), false)
	}
}

const day = 24 * time.Hour

// certify gives the node a certificate that is two minutes old.
func certify(caLifetime time.Duration, option testca.Option) func(*fakeMember) {
	return func(r *fakeMember) {
		if r.monitor.subject.Credentials == nil {
			ca := testca.New(r.t, testca.ValidFor(caLifetime))
			r.monitor.subject.Credentials = ca.Credentials(ca.Member("dmutex", "a", option))
			time.Sleep(2 * time.Minute)
		}
	}
}

// provocations returns a state for the problems that the monitor detects.
func provocations() map[string]func(*fakeMember) {
	return map[string]func(*fakeMember){
		problem.MemberDown:     func(r *fakeMember) { r.Core.Peers[1].Up = false },
		problem.NoQuorum:       (*fakeMember).loseQuorum,
		problem.NoCluster:      func(r *fakeMember) { r.loseQuorum(); r.Core.Membership.Version = 0 },
		problem.Unreachable:    func(r *fakeMember) { r.unreachableFrom = []string{"b", "c"} },
		problem.ConnectFailed:  refuse(mtls.ReasonByPeer),
		problem.Slow:           func(r *fakeMember) { r.Core.Peers[1].Slow = true },
		problem.NoTokens:       func(r *fakeMember) { r.Core.Peers[1].Up = false; r.monitor.CheckToken(time.Minute) },
		problem.AddressMissing: func(r *fakeMember) { r.missing = "10.0.0.1:1" },
		problem.Unresolved:     func(r *fakeMember) { r.resolveWith(new(errors.New("no name server"))) },
		problem.ConfigMismatch: func(r *fakeMember) { r.Core.Peers[1].Up, r.Core.Peers[1].Mismatch = false, true },
		problem.Duplicate:      func(r *fakeMember) { r.Core.Duplicates = []string{"b"} },
		problem.MixedDirectories: func(r *fakeMember) {
			r.Core.Membership.Conflicts = []membership.Conflict{{Name: "b", Kind: membership.HasDirectory}}
		},
		problem.CertificateExpires: certify(365*day, testca.ValidFor(13*day)),
		problem.CertificateExpired: certify(365*day, testca.ValidFor(time.Minute)),
		problem.CAExpired:          certify(time.Minute, testca.ValidFor(365*day)),
		problem.CertificateEarly:   certify(365*day, func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }),
		problem.OtherCluster:       func(r *fakeMember) { r.Core.Membership.Conflicts = []membership.Conflict{{Name: rand.Text()}} },
		problem.MajorityLost:       func(r *fakeMember) { r.Core.Membership.Replaced = []string{"b", "c"} },
		problem.ClockWrong:         func(r *fakeMember) { r.wall = r.clocks.Latest.Add(time.Hour) },
		problem.ClocksDisagree:     func(r *fakeMember) { r.clocks.Latest = r.clocks.Earliest.Add(time.Hour) },
		problem.SecretMismatch:     refuse(mtls.ReasonOtherSecret),
		problem.PeerExpired:        refuse(mtls.ReasonExpired),
		problem.PeerEarly:          refuse(mtls.ReasonNotYetValid),
		problem.UnknownCA:          refuse(mtls.ReasonUnknownCA),
		problem.WrongName:          refuse(mtls.ReasonWrongName),
		problem.WrongRole:          refuse(mtls.ReasonWrongRole),
		problem.Rejected:           refuse(mtls.ReasonRejected),
		problem.PeerPlaintext:      refuse(mtls.ReasonPlain),
		problem.PeerTLS:            refuse(mtls.ReasonTLS),
		problem.DiskFailing:        func(r *fakeMember) { r.Core.Condition.DiskError = "full" },
		problem.DirectoryUnsafe:    func(r *fakeMember) { r.Core.Peers[1].Condition.DiskWarning = "in memory" },
		problem.StartupOverdue:     func(r *fakeMember) { r.Core.Condition.StartupOverdue = true },
		problem.Behind:             func(r *fakeMember) { r.Core.Peers[1].Behind = true },
		problem.LocksFull:          func(r *fakeMember) { r.Core.Condition.LocksFull = true },
		problem.ClientsFull:        func(r *fakeMember) { r.Core.Condition.ClientsFull = true },
		problem.ConnectionsFull:    func(r *fakeMember) { r.Core.Condition.RefusesConnections = true },
		problem.MemberBusy:         func(r *fakeMember) { r.Core.Peers[1].Busy = true },
		problem.ValuesLow:          func(r *fakeMember) { r.Core.Condition.ValuesLow = true },
		problem.NoDirectories:      func(r *fakeMember) { r.Core.HasDirectories = false },
		problem.WritesFail:         func(r *fakeMember) { r.Core.StoresValues = false },
		problem.Stopping:           func(r *fakeMember) { r.closing = true },
		problem.CallsFull:          func(r *fakeMember) { r.Core.Overloaded = true },
		problem.CrowdedOut:         func(r *fakeMember) { r.Core.CrowdedOut = true },
		problem.Stuck:              func(r *fakeMember) { r.Core.HasQuorum, r.Core.Ahead = false, []string{"b"} },
		problem.Starting:           func(r *fakeMember) { r.Core.Starting = true },
		problem.Connecting:         func(r *fakeMember) { r.Core.AwaitingContact = []string{"b", "c"} },
		problem.Learner:            func(r *fakeMember) { r.Core.Membership.Role = membership.RoleLearner },
		problem.Unsettled:          func(r *fakeMember) { r.joining = true },
		problem.InboundRefused: func(r *fakeMember) {
			r.monitor.TLSRefused(mtls.Error{Reason: mtls.ReasonExpired}, rand.Text(), new(net.TCPAddr), true)
		},
		problem.LocksOmitted: func(r *fakeMember) { r.monitor.ReportLock(problem.LimitsDiffer, "", status.Event{Lock: rand.Text()}) },
	}
}

// The log has one warning about a lasting problem, and the status has the same code meanwhile,
// unless the catalog marks an exception. The test reports the problems that others detect.
func TestLogAndStatusHaveTheSameCodes(t *testing.T) {
	for _, k := range problem.Catalog() {
		withFakeMember(t, func(r *fakeMember) {
			provoke := provocations()[k.Code]
			if provoke == nil {
				report := func() { r.monitor.Report(k.Code, "a fact") }
				if k.Lasts == 0 {
					report = sync.OnceFunc(report)
				}
				provoke = func(*fakeMember) { report() }
			}
			logged := make(map[string]int)
			for _, e := range r.pass(10*time.Minute, provoke) {
				if e.Kind == status.EventWarning {
					logged[e.Reason]++
				}
			}
			want := map[bool]int{true: 1}[k.Class < problem.Outage || k.Class == problem.LogOnly]
			if logged[k.Code] != want {
				t.Errorf("%s: the log has %v, want %d of this code", k.Code, logged, want)
			}
			for _, code := range append(slices.Collect(maps.Keys(logged)), k.Code) {
				shown := slices.ContainsFunc(r.Problems(), func(p status.Problem) bool { return p.Code == code })
				if shown != (problem.KindOf(code).Class < problem.Phase) {
					t.Errorf("%s: the status is wrong about %s: %q", k.Code, code, r.Problems())
				}
			}
			if err := r.Readiness(); (k.Class == problem.Phase || k.Class == problem.Refusal) && (err == nil || err.Problem != k.Code) {
				t.Errorf("%s: the readiness is %v", k.Code, err)
			}
		})
	}
}

func TestReportedProblemsEnd(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		r.monitor.Report(problem.Overloaded, "")
		r.monitor.Report(problem.ReloadFailed, "")
		if events := r.pass(time.Hour); len(events) != 3 || events[2].Reason != problem.Overloaded || len(r.Problems()) != 1 {
			t.Errorf("got %+v and %q, want only the overload to end by itself", events, r.Problems())
		}
		r.monitor.Resolve(problem.ReloadFailed)
		if events := r.pass(time.Hour); len(events) != 1 || events[0].Kind != status.EventResolved || r.Problems() != nil {
			t.Errorf("got %+v and %q, want the end of the last problem", events, r.Problems())
		}
	})
}

func TestUnauthenticatedPeersCannotChangeTheStatus(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		events := r.pass(10*time.Minute, func(r *fakeMember) {
			for _, claimed := range []string{"b", rand.Text()} {
				r.monitor.TLSRefused(mtls.Error{Reason: mtls.ReasonOtherSecret}, claimed, new(net.TCPAddr), true)
				r.monitor.HandshakeMismatch(transport.MismatchError{Kind: transport.MismatchCluster, Peer: claimed, Inbound: true})
			}
		})
		if len(events) != 2 || r.Problems() != nil || r.monitor.Check(r.View) != nil {
			t.Errorf("got %+v and %q, want two lines and a clean status", events, r.Problems())
		}
		if events := r.pass(time.Minute); len(events) != 2 {
			t.Errorf("got %+v, want the end of both", events)
		}
	})
}

// A member refuses connections while it stops, which is normal during a restart.
func TestBriefRefusalsAreNotLogged(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		for range 3 {
			events := r.pass(5*time.Second, refuse(mtls.ReasonByPeer))
			r.Core.Peers[1].Up = true
			if events = append(events, r.pass(time.Minute)...); len(events) > 0 {
				t.Errorf("logged %+v", events)
			}
		}
	})
}

// A member that is killed during a handshake closes that connection, and then does not answer.
func TestStatusForgetsARefusalAfterAnUnansweredAttempt(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		warns := func() bool {
			return slices.ContainsFunc(r.Problems(), func(p status.Problem) bool { return p.Code == problem.ConnectFailed })
		}
		if r.pass(time.Second, refuse(mtls.ReasonByPeer)); !warns() {
			t.Errorf("got %q, want the refusal", r.Problems())
		}
		r.refusal = ""
		if r.pass(time.Second); warns() {
			t.Errorf("got %q, want no refusal", r.Problems())
		}
	})
}

// The leases that share one warning may all be lost, so the end of that warning claims no renewal.
func TestLostLeasesAreNotReportedAsRenewed(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		for i := range maxSimilarWarnings + 1 {
			r.monitor.ReportLock(problem.NotRenewed, "", status.Event{LeaseID: strconv.Itoa(i)})
		}
		for i := range maxSimilarWarnings + 1 {
			r.monitor.LeaseEnded(strconv.Itoa(i), false)
		}
		for _, e := range r.pass(time.Minute) {
			if e.Kind == status.EventResolved && e.Reason == problem.NotRenewed {
				t.Errorf("the log says %q, but all leases were lost", e.Message)
			}
		}
	})
}

// The name of a new Kubernetes pod appears late, and CoreDNS caches its absence for another 30
// seconds.
func TestUnknownNameCausesAWarningOnlyIfItStaysUnknown(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		r.resolveWith(new(error(&net.DNSError{IsNotFound: true})))
		for minutes, want := range []int{0, 1} {
			if got := len(r.pass(time.Minute)); got != want {
				t.Errorf("after %d min: got %d warnings, want %d", minutes+1, got, want)
			}
		}
	})
}

func TestNameServerOutageIsLoggedOnce(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		var failure error
		r.resolveWith(&failure)
		want := func(err error, d time.Duration, text string) {
			t.Helper()
			synctest.Wait()
			failure = err
			if got := r.pass(d); len(got) != min(1, len(text)) || !strings.Contains(fmt.Sprint(got), text) {
				t.Errorf("got %+v, want %q", got, text)
			}
		}
		away := errors.New("the name server is away")
		want(nil, time.Hour, "")
		want(away, time.Hour, "the host names of b, c cannot be resolved")
		want(nil, time.Hour, "resolved again")
		for range 100 { // Short outages are not logged.
			want(away, 5*time.Second, "")
			want(nil, 10*time.Second, "")
		}
	})
}

// A text that cannot be encoded would cost the whole answer to an inspection.
func TestEveryErrorFitsIntoAMessage(t *testing.T) {
	paths := []string{"\xff\u202e\u2028", strings.Repeat("é", 4096), strings.Repeat("\xff", 500)}
	for first := rune(0); first < unicode.MaxRune; first += 64 {
		var path strings.Builder
		for i := range rune(64) {
			path.WriteRune(first + i)
		}
		paths = append(paths, path.String())
	}
	for _, path := range paths {
		text := Reportable(fmt.Sprintf("cause: write %s: advice", path))
		if flaw := transport.CheckText(text, 1, node.MaxDiskError); flaw != "" || !strings.HasSuffix(text, ": advice") {
			t.Errorf("got %q, which %s; want printable text that ends with the advice", text, flaw)
		}
	}
}

func TestAnswerToAnInspectionIsBounded(t *testing.T) {
	withFakeMember(t, func(r *fakeMember) {
		r.Core.Duplicates = strings.Split("abcdefghijkl", "")
		r.Core.Membership.Replaced = r.Core.Duplicates
		if got := r.monitor.Check(r.View); len(got) != node.MaxReportProblems || len(got[0].Members) != node.MaxProblemMembers {
			t.Errorf("got %v, want as many problems and members as a report can have", got)
		}
	})
}
