package client

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
)

func TestAddresses(t *testing.T) {
	for addr, want := range map[string]string{
		"a:1, http://b:2/":                 "http a:1, http b:2, ",
		"https://a:1,https://[::1]:2":      "https a:1, https [::1]:2, ",
		":1":                               "http 0.0.0.0:1, ",
		"https://a:1,b:2":                  "before each one",
		"https://a,https://[::1]/b/":       "https a:443, https [::1]:443, ",
		"http://a/b":                       "http a:80, ",
		"https://":                         "host:port",
		"https:///b":                       "host:port",
		"https://::1":                      "host:port",
		"https://a/b?c":                    "host:port",
		"https://a/%":                      "host:port",
		"a:65536":                          "host:port",
		"a":                                "host:port",
		"a:1,":                             "host:port",
		"a:1/v1":                           "host:port",
		"ftp://a:1":                        "host:port",
		"https://a#b:1":                    "host:port",
		strings.Repeat("a:1,", 64) + "b:1": "at most 64",
	} {
		c, got := New(Config{Addr: addr}), ""
		for _, a := range c.agents.addresses {
			got += a.scheme + " " + a.hostPort + ", "
		}
		if got == "" {
			_, err := c.Resolve(t.Context())
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%.40q: got %q, want %q", addr, got, want)
		}
	}
}

func TestNamesStandForAllTheirAgents(t *testing.T) {
	named := Config{Addr: "n:7980"}
	resolve := func(sc *scriptedClient) { sc.returns(sc.Resolve(sc.ctx)) }
	resolveAt := func(ms time.Duration) func(*scriptedClient) {
		return func(sc *scriptedClient) {
			resolve(sc)
			sc.sleepUntil(ms)
			resolve(sc)
			sc.sleepUntil(ms + 1)
			resolve(sc)
		}
	}
	play(t, []scenario{
		{"only the first call waits, and an answer remains until there is a new one", named, statusAt(0, 32999, 33000, 63000, 64000), `
			0 lookup n -> after 3000 A
			3000 A GET /v1/status Host=n:7980 -> ok
			3000 = <nil>
			32999-33000/1 A GET /v1/status Host=n:7980 -> ok
			32999-33000/1 = <nil>
			33000 lookup n -> unknown
			63000 lookup n -> after 10 B
			63000 A GET /v1/status Host=n:7980 -> ok
			64000 B GET /v1/status Host=n:7980 -> ok
			63000-64000/1000 = <nil>`},
		{"a failure causes a lookup, at most twice a second", named, statusAt(0, 499, 500), `
			0-500/500 lookup n -> A
			0 A GET /v1/status ... -> ok
			0 = <nil>
			499-500/1 A dial -> refused
			499-500/1 = unreachable(n:7980 (127.0.0.1), connection refused)`},
		{"so does an agent that is shutting down", named, tryLock, `
			0 lookup n -> A
			0 A x/acquire ... -> after 500 closed
			500 lookup n -> after 1 B
			550 A x/acquire ... -> closed
			550 B x/acquire ... -> busy
			550 = busy ErrBusy`},
		{"a rotated answer keeps its order, without duplicates", named, resolveAt(30000), `
			0 lookup n -> A B A
			30000 lookup n -> B A
			0-30000/30000 = [127.0.0.1 127.0.0.2] <nil>
			30001 = [127.0.0.1 127.0.0.2] <nil>`},
		{"an empty answer is ignored", named, resolveAt(30000), `
			0 lookup n -> A
			30000 lookup n -> none
			0-30000/30000 = [127.0.0.1] <nil>
			30001 = [127.0.0.1] <nil>`},
		{"broken names delay the other agents by one second", Config{Addr: "slow:1,bad:1,n:1"}, resolveAt(2000), `
			0 lookup slow -> silent
			0 lookup bad -> unknown
			0 lookup n -> after 10 A
			1000-2000/1000 = [127.0.0.1] <nil>
			2001 = [127.0.0.1] <nil>`},
		{"or by half of a short wait", Config{Addr: "slow:1," + addrA}, lock(Options{MaxWait: 500 * time.Millisecond}), `
			0 lookup slow -> silent
			500 A x/acquire {secret:s1,poll_ms:2000} -> busy
			500 = busy ErrBusy`},
		{"Resolve waits for 30 s", named, func(sc *scriptedClient) { _, err := sc.Resolve(sc.ctx); sc.returns(os.IsTimeout(errors.Unwrap(err))) }, `
			0 lookup n -> after 31000 unknown
			30000 = true`},
		{"the client uses 64 agents at most", Config{Addr: strings.Repeat(addrA+",", 63) + "n:1"}, func(sc *scriptedClient) { ips, _ := sc.Resolve(sc.ctx); sc.returns(len(ips)) }, `
			0 lookup n -> A B
			0 = 64`},
		{"Lock retries the lookup and reports its error", named, tryLock, `
			0-1000/500 lookup n -> unknown
			1000 = unreachable(n:7980, no such host)`},
		{"a silent name server is reported, and a lookup outlasts the call", named, func(sc *scriptedClient) { statusAt(0, 0)(sc); lock(Options{})(sc); sc.sleepUntil(7001); resolve(sc) }, `
			0 lookup n -> after 7000 A
			5000 = unreachable(n:7980, lookup n: the name server does not answer)
			5500 cancel
			5500 = stop
			5500 = stop
			7001 = [127.0.0.1] <nil>`},
	})
}

// certificate is self-signed, and valid for the name "agent" during the first virtual minute.
var certificate = func() tls.Certificate {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{"agent"}, NotBefore: epoch, NotAfter: epoch.Add(time.Minute)}
	der, _ := x509.CreateCertificate(rand.Reader, template, template, public, private)
	leaf, _ := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
}()

// secure returns a configuration that trusts the certificate. The client must not offer its HTTP/2.
func secure(addr string) Config {
	roots := x509.NewCertPool()
	roots.AddCert(certificate.Leaf)
	return Config{Addr: addr, TLS: &tls.Config{RootCAs: roots, NextProtos: []string{"h2"}}}
}

func TestTLSFailuresAreFinalAndNameTheirRemedy(t *testing.T) {
	renamed := secure(addrA)
	renamed.TLS.ServerName = "agent"
	untrusted := Config{Addr: addrA, TLS: &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "agent"}}
	play(t, []scenario{
		{"a certificate is valid for ServerName until it expires", renamed, statusAt(0, 61000), `
			0-61000/61000 A dial -> tls
			0 A GET /v1/status -> ok
			0 = <nil>
			61000 = ...api-cert-file if it is invalid) ErrTLS`},
		{"a silent handshake takes five seconds, and is no TLS failure", renamed, getStatus, `
			0 A dial -> no-handshake
			5000 = unreachable(A, context deadline exceeded)`},
		{"an unknown CA", untrusted, tryLock, `
			0 A dial -> tls
			0 = ...--api-ca-file, or in Remote.CAFile in Go) ErrTLS`},
		{"another host", secure(addrA), tryLock, `
			0 A dial -> tls
			0 = ...add this host to that certificate) ErrTLS`},
		{"agents without TLS", Config{Addr: "https://" + addrA + ",https://" + addrB}, tryLock, `
			0 = unreachable(A, the agent does not use TLS: ... ErrTLS`},
		{"a client without TLS", one, tryLock, `
			0 A x/acquire ... -> 400 Client sent an HTTP request to an HTTPS server.
			0 = unreachable(A, the agent requires TLS: ... ErrTLS`},
		{"each address has its own name to verify", secure("other:7980,agent:7980"), tryLock, `
			0 lookup other -> A
			0 lookup agent -> B
			0 A dial -> tls
			0 B dial -> tls
			0 B dial -> tls
			0 B x/acquire Host=agent:7980 ... -> busy
			0 = busy ErrBusy`},
		{"another agent may recover", secure(two.Addr), func(sc *scriptedClient) { _, err := sc.Status(sc.ctx); sc.returns(err, err.Error()) }, `
			0 B dial -> refused
			0 = unreachable(B, connection refused) no agent answers at B: connection refused; cannot connect to the agent at A: ...`},
	})
}
