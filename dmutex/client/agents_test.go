package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestAddresses(t *testing.T) {
	for addr, want := range map[string]string{
		"a:1, http://b:2/":                 "http a:1, http b:2, ",
		"https://a:1,https://[::1]:2":      "https a:1, https [::1]:2, ",
		":1":                               "http 0.0.0.0:1, ",
		"https://a:1,b:2":                  "before each one",
		"a":                                "host:port",
		"a:1,":                             "host:port",
		"a:1/v1":                           "host:port",
		"ftp://a:1":                        "host:port",
		"https://user@a:1":                 "host:port",
		strings.Repeat("a:1,", 64) + "b:1": "at most 64",
	} {
		c, got := New(Config{Addr: addr}), ""
		for _, a := range c.agents.addresses {
			got += a.scheme + " " + a.hostPort + ", "
		}
		if got == "" {
			_, err := c.TryLock(t.Context(), "x", Options{})
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%.40q: got %q, want %q", addr, got, want)
		}
	}
	if a := New(Config{Addr: "a:1", TLS: &tls.Config{MinVersion: tls.VersionTLS13}}).agents.addresses[0]; a.scheme != "https" || a.tls.ServerName != "a" {
		t.Errorf("with Config.TLS: got the scheme %s, want https and the name a", a.scheme)
	}
}

func TestOnlyTheFirstCallWaitsForTheNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lookup = 3 * time.Second
		var answer, dialed atomic.Value
		c := New(Config{
			Addr: "agent.example:1",
			Lookup: func(context.Context, string, string) ([]netip.Addr, error) {
				time.Sleep(lookup)
				ip, err := netip.ParseAddr(answer.Load().(string))
				return []netip.Addr{ip}, err
			},
			Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
				dialed.Store(addr)
				return nil, syscall.ECONNREFUSED
			},
		})
		for _, step := range []struct {
			what, answer, want string
			takes              time.Duration
		}{
			{"the first call", "10.0.0.1", "10.0.0.1:1", lookup},
			{"a call while the name server fails", "", "10.0.0.1:1", 0},
			{"the first call after the agent has moved", "10.0.0.2", "10.0.0.1:1", 0},
			{"a call after the new answer", "10.0.0.2", "10.0.0.2:1", 0},
		} {
			answer.Store(step.answer)
			began := time.Now()
			_, _ = c.Status(t.Context())
			if took := time.Since(began); dialed.Load() != step.want || took != step.takes {
				t.Errorf("%s: dialed %v after %v, want %s after %v", step.what, dialed.Load(), took, step.want, step.takes)
			}
			time.Sleep(2 * lookup)
		}
	})
}

func TestBrokenNamesDoNotHideTheOtherAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		good := netip.MustParseAddr("10.0.0.1")
		lookup := func(ctx context.Context, _, host string) ([]netip.Addr, error) {
			switch host {
			case "good":
				return []netip.Addr{good}, nil
			case "slow":
				<-ctx.Done()
			}
			return nil, &net.DNSError{Name: host, Err: "no such host"}
		}
		began := time.Now()
		ips, err := New(Config{Addr: "slow:1,unknown:1,good:1", Lookup: lookup}).Resolve(t.Context())
		if !slices.Equal(ips, []netip.Addr{good}) || err != nil || time.Since(began) != lookupPatience {
			t.Errorf("got %v, %v after %v, want the good address after %v", ips, err, time.Since(began), lookupPatience)
		}
		_, err = New(Config{Addr: "unknown:1", Lookup: lookup}).Lock(t.Context(), "x", Options{})
		if _, ok := errors.AsType[*net.DNSError](err); !ok {
			t.Errorf("got %v, want the error of the lookup", err)
		}
		time.Sleep(lookupTimeout)
	})
}
