package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/testca"
)

const (
	nextToken  = "the-next-token-of-a-test-0123456789"
	readToken  = "read:*:a-secret-of-a-reader-0123456789"
	otherToken = "admin:other/:a-secret-of-another-team-0123456789"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// The previous token still works. The holder shares its client with a watcher.
func TestChangedTokenFileCostsNoLeaseAndNoPlace(t *testing.T) {
	testsize.SkipUnlessFull(t)
	for what, contents := range map[string][]string{
		"a weaker role":      {readToken + "\n" + testToken},
		"another prefix":     {otherToken + "\n" + testToken},
		"reordered lines":    {testToken + "\n" + readToken, readToken + "\n" + testToken, otherToken, readToken},
		"weaker and unknown": {readToken, nextToken},
		"an overlong line":   {strings.Repeat("a", 4*maxHeaderBytes)},
	} {
		t.Run(what, func(t *testing.T) {
			onThreeAgents(t, func(t *testing.T, c *cluster) {
				file := filepath.Join(t.TempDir(), "token")
				writeFile(t, file, testToken)
				c.setTokens(testToken, readToken, otherToken)
				caller := c.caller("n01", client.Config{TokenFile: file})
				holder := c.lockWith(caller, "x")
				first := inBackground(func() *client.Lease { return c.lockWith(c.caller("n02", client.Config{TokenFile: file}), "x") })
				synctest.Sleep(time.Second)
				second := inBackground(func() *client.Lease { return c.lockWith(c.caller("n03", client.Config{}), "x") })
				_, stopWatching := follow(t, caller)
				defer stopWatching()
				for _, text := range contents {
					writeFile(t, file, text)
					synctest.Sleep(3 * testTTL)
				}
				if err := holder.Unlock(t.Context()); err != nil {
					t.Errorf("the holder: %v", err)
				}
				if synctest.Sleep(time.Second); c.nodes.Node("n03").Status().Waiting == 0 {
					t.Error("the second waiter has overtaken the first")
				}
				for _, waiter := range []<-chan *client.Lease{first, second} {
					if lease := <-waiter; lease != nil {
						_ = lease.Unlock(t.Context())
					}
				}
			})
		})
	}
}

func TestTokensThatNeverWorkedDoNotDisplaceOneThatDid(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		file := filepath.Join(t.TempDir(), "token")
		writeFile(t, file, testToken)
		caller := c.caller("web", client.Config{Addr: c.addr("n01"), TokenFile: file})
		_, _ = caller.Status(t.Context())
		start := c.stopAgent("n01")
		for i := range 10 {
			writeFile(t, file, fmt.Sprint(nextToken, i))
			synctest.Sleep(time.Second)
			_, _ = caller.Status(t.Context())
		}
		start()
		if _, err := caller.Status(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// The token that an agent has accepted last may be too weak for the lease.
func TestMonitorUsesATokenThatCanRenewTheLease(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		file := filepath.Join(t.TempDir(), "token")
		writeFile(t, file, testToken)
		c.setTokens(testToken, otherToken)
		caller := c.caller("web", client.Config{Addr: c.addr("n01"), TokenFile: file})
		holder := c.lockWith(caller, "x")
		writeFile(t, file, otherToken)
		c.setTokens(otherToken, nextToken)
		if _, err := caller.PeekValue(t.Context(), "other/y"); err != nil {
			t.Error(err)
		}
		wantMonitor(t, holder)
		_ = holder.Unlock(t.Context())
	})
}

// The error describes the token in the file, whichever token was tried last.
func TestCallThatNoTokenPermitsIsDenied(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *cluster) {
		file := filepath.Join(t.TempDir(), "token")
		writeFile(t, file, testToken)
		caller := c.caller("web", client.Config{TokenFile: file})
		_, _ = caller.Status(t.Context())
		c.setTokens(readToken)
		_, err := caller.Status(t.Context())
		if !errors.Is(err, client.ErrRotating) || !strings.Contains(err.Error(), "put one of the agent's API tokens into "+file) {
			t.Errorf("before the file has changed: got %v, want ErrRotating and advice", err)
		}
		writeFile(t, file, readToken)
		for range 2 {
			if _, err := caller.TryLock(t.Context(), "x", client.Options{}); status.CodeOf(err) != status.CodePermissionDenied {
				t.Errorf("got %v, want permission_denied", err)
			}
		}
	})
}

// Each step names the CAs in the file, and the CAs of the certificates of two agents.
func TestPreviousCAIsTrustedUntilTheAgentHasLeftIt(t *testing.T) {
	certs, cas := map[rune]*tls.Certificate{}, map[rune]string{}
	for _, name := range "abc" {
		ca := testca.New(t)
		certs[name], cas[name] = ca.KeyPair(ca.Server("127.0.0.1")), string(ca.PEM)
	}
	ports := map[byte]string{}
	for name, cert := range certs {
		ports[byte(name)] = serveOnLoopback(t, cert)
	}
	file := filepath.Join(t.TempDir(), "ca.crt")
	var target atomic.Value // The one agent that is up, and the port that serves it.
	c := client.New(client.Config{
		Addr: "127.0.0.1:1,127.0.0.1:2", CAFile: file, Token: testToken,
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if up := target.Load().([2]string); addr == up[0] {
				return new(net.Dialer).DialContext(ctx, network, "127.0.0.1"+up[1])
			}
			return nil, syscall.ECONNREFUSED
		},
	})
	for i, step := range []struct{ file, certs, want string }{
		{"a", "aa", "YY"},
		{"b", "aa", "YY"},
		{"", "aa", "YY"},
		{"c", "aa", "YY"},
		{"b", "ba", "YY"},
		{"b", "ba", "YY"},
		{"b", "aa", "-Y"},
		{"b", "bb", "YY"},
		{"b", "ca", "--"},
		{"cb", "cb", "YY"},
		{"c", "cb", "YY"},
	} {
		var text, got string
		for _, name := range step.file {
			text += cas[name]
		}
		writeFile(t, file, text)
		for n := range 2 {
			target.Store([2]string{fmt.Sprint("127.0.0.1:", n+1), ports[step.certs[n]]})
			_, err := c.Status(t.Context())
			got += map[bool]string{true: "Y", false: "-"}[err == nil]
			if errors.Is(err, client.ErrRotating) && !strings.Contains(err.Error(), "add the agent's CA to "+file) {
				t.Errorf("step %d: the error has no advice: %v", i, err)
			}
			c.Close()
		}
		if got != step.want {
			t.Errorf("step %d, %+v: got %s", i, step, got)
		}
	}
}
