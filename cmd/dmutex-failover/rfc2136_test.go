package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/treequorum/dmutex/cmd/internal/lab/poll"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

const (
	secret   = "b25seSBmb3IgdGVzdHM="
	validKey = "hmac-sha256:failover:" + secret
	zoneTTL  = 77 * time.Second
	zone     = `$TTL 77
@ SOA ns admin 0 60 60 60 60
@ NS ns.example.net.
alias CNAME www
other A 192.0.2.1
* CNAME www ; Both wildcards match TXT records that do not exist yet.
*.www TXT "v=spf1 -all"
*.wild A 192.0.2.1
real.wild A 192.0.2.1
*.real.wild A 192.0.2.1
*.real.wild TXT "7"
child.empty.wild A 192.0.2.1
six.wild AAAA 2001:db8::1
*.text TXT "hello"
spoiled A 192.0.2.1
_dmutex-a.spoiled TXT "hello"
padded A 192.0.2.1
_dmutex-a.padded TXT "07"
twice A 192.0.2.1
_dmutex-a.twice TXT "1"
_dmutex-a.twice TXT "2"
`
	knotConfig = `
server:
  rundir: %[1]s
  listen: %[2]s
database:
  storage: %[1]s
key:
  - id: failover
    algorithm: hmac-sha256
    secret: ` + secret + `
acl:
  - id: failover
    key: failover
    action: update
    update-owner: name
    update-owner-match: equal
    update-owner-name: [www, _dmutex-a.www, _dmutex-aaaa.www, example.com., _dmutex-a, _dmutex-aaaa, real.wild, _dmutex-a.real.wild, "*.wild", "_dmutex-a.*.wild"]
zone:
  - domain: example.com
    storage: %[1]s
    acl: failover
`
)

// startKnot starts a Knot server that serves fourServices, and returns its address.
func startKnot(t *testing.T) string {
	if _, err := exec.LookPath("knotd"); err != nil {
		t.Skip("the program knotd is missing: install knot")
	}
	dir, err := os.MkdirTemp("", "knot") //nolint:usetesting // the path of its socket must be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	at, records := freeport.Addrs(t, 1)[0], []byte(zone)
	for _, s := range fourServices() {
		for _, addr := range s.Addresses {
			records = fmt.Appendln(records, s.Name+".", s.recordType(), addr)
		}
	}
	writeFiles(t, dir, map[string]string{"example.com.zone": string(records), "conf": fmt.Sprintf(knotConfig, dir, strings.Replace(at, ":", "@", 1))})
	knot := exec.CommandContext(t.Context(), "knotd", "-c", filepath.Join(dir, "conf"))
	knot.Stderr = t.Output()
	must(t, knot.Start())
	t.Cleanup(func() { knot.Wait() })
	poll.Until(t, opTimeout, "knotd answers", func() bool {
		answer, err := dns.Exchange(new(dns.Msg).SetQuestion("example.com.", dns.TypeSOA), at)
		return err == nil && answer.Authoritative
	})
	return at
}

func newTestRecord(t *testing.T, s *service, at, key string) record {
	r, err := newRFC2136Record(s, at, key)
	must(t, err)
	return r
}

func TestRFC2136RefusesLateWrites(t *testing.T) {
	at := startKnot(t)
	for _, s := range fourServices() {
		r, ctx := newTestRecord(t, s, at, validKey), t.Context()
		first, second := s.Addresses[0], s.Addresses[1]
		for _, token := range []uint64{0, 2} { // The first round has no TXT record yet.
			old := wantContents(t, r, zoneTTL, token, first, second)
			must(t, r.write(ctx, old, change{action: remove, addr: first}, token+1))
			wantError(t, r.write(ctx, old, change{action: remove, addr: second}, 9), "record has changed")
			must(t, r.write(ctx, wantContents(t, r, zoneTTL, token+1, second), change{action: add, addr: first}, token+2))
			wantError(t, r.write(ctx, old, change{action: remove, addr: second}, 9), "record has changed") // The addresses are restored.
		}
		current := wantContents(t, r, zoneTTL, 4, first, second)
		wantError(t, r.write(ctx, current, change{action: remove, addr: first}, 3), "too old")
		wantError(t, r.write(ctx, current, change{action: remove, addr: first}, 4), "too old")
		current.addrs = append(current.addrs, second.Next()) // Simulate a manual removal, which keeps the token.
		wantError(t, r.write(ctx, current, change{action: remove, addr: first}, 9), "record has changed")
		wantContents(t, r, zoneTTL, 4, first, second)
	}
}

func TestRFC2136ExplainsRejectedKeysAndNames(t *testing.T) {
	at := startKnot(t)
	for _, tt := range []struct{ name, key, read, write string }{
		{"www.example.com", "hmac-sha256:failover:AAAA", "check the key", "check the key"},
		{"www.example.com", "hmac-sha256:unknown:" + secret, "check the key", "check the key"},
		{"other.example.com", validKey, "", "its permissions"},
		{"alias.example.com", validKey, "CNAME", "its permissions"},
		{"typo.other.example.com", validKey, "does not exist", "its permissions"},
	} {
		s := testService(tt.name, server(1))
		s.record = newTestRecord(t, s, at, tt.key)
		current, err := s.read(t.Context())
		wantError(t, err, tt.read)
		wantError(t, s.record.write(t.Context(), current, change{action: add, addr: server(3)}, 1), tt.write)
	}
}

// A query can return records that an update does not find. The read must then fail and name the
// cause, because each write would fail as if the record had changed.
func TestRFC2136WritesWhatItCanRead(t *testing.T) {
	at := startKnot(t)
	const missing, noToken = "does not exist", "is not a fencing token"
	for name, want := range map[string]string{
		"a.wild":     missing, // A wildcard covers the name.
		"a.b.wild":   missing,
		"a.text":     missing, // The wildcard has another type.
		"a":          missing, // The wildcard is an alias.
		"empty.wild": missing, // Only a name below it has a record.
		"six.wild":   missing,
		"a.other":    missing,
		"real.wild":  "", // Wildcards are above and below it. One makes up a token.
		"*.wild":     "",
		"spoiled":    noToken,
		"padded":     noToken,
		"twice":      noToken,
	} {
		t.Run(name, func(t *testing.T) {
			s := testService(name+".example.com", server(1))
			s.record = newTestRecord(t, s, at, validKey)
			current, err := s.read(t.Context())
			wantError(t, err, want)
			if want == "" {
				must(t, s.record.write(t.Context(), current, change{action: add, addr: server(3)}, 9))
				wantContents(t, s.record, zoneTTL, 9, netip.MustParseAddr("192.0.2.1"), server(3))
			}
		})
	}
}

// fakeDNS returns a record on a fake server, for responses that Knot cannot be made to send.
func fakeDNS(t *testing.T, serve dns.HandlerFunc) record {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	go dns.ActivateAndServe(l, nil, serve)
	return newTestRecord(t, testService("example.com", server(1)), l.Addr().String(), validKey)
}

func TestRFC2136RejectsUnsignedAndFailedResponses(t *testing.T) {
	for code, want := range map[int]string{dns.RcodeSuccess: "did not sign", dns.RcodeRefused: "its permissions", dns.RcodeServerFailure: "SERVFAIL"} {
		_, err := fakeDNS(t, func(w dns.ResponseWriter, m *dns.Msg) { w.WriteMsg(new(dns.Msg).SetRcode(m, code)) }).read(t.Context())
		wantError(t, err, want)
	}
}

func TestRFC2136ExchangeStopsWhenTheLeaseEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	silent := fakeDNS(t, func(dns.ResponseWriter, *dns.Msg) { cancel() }).(*rfc2136Record)
	_, err := silent.exchange(ctx, new(dns.Msg).SetQuestion("example.com.", dns.TypeA))
	wantError(t, err, net.ErrClosed.Error())
}
