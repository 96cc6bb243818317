package server

import (
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// callWith makes a call for the lock x with an API token, and returns the status and the response.
func (c *cluster) callWith(token, call, body string) (int, *reply) {
	code, text := c.send(token, "POST /v1/locks/x/"+call, body)
	got := new(reply)
	_ = json.Unmarshal([]byte(text), got)
	return code, got
}

// Each holder has the lock x, which it would keep for an hour or more.
func TestLeaseOfARemovedTokenEnds(t *testing.T) {
	testsize.SkipUnlessFull(t)
	old, next := tokensOf("x", "1")[1], tokensOf("x", "2")[1]
	holders := map[string]func(c *cluster, lease *reply){
		"a long TTL": func(*cluster, *reply) {},
		"a command":  func(c *cluster, lease *reply) { c.callWith(old, "watch", lease.with(commandField)) },
		"long watches": func(c *cluster, lease *reply) {
			c.callWith(old, "watch", lease.with(commandField))
			for i := range 20 {
				go c.callWith(old, "watch", lease.with(fmt.Sprintf(`"wait_ms":%d`, 1000*i)))
			}
		},
	}
	removals := map[string]struct {
		remove func(c *cluster)
		grace  time.Duration
	}{
		"revoked":               {func(c *cluster) { c.setTokens(testToken) }, 0},
		"revoked after overlap": {func(c *cluster) { c.setTokens(old, next); c.setTokens(next) }, 0},
		"revoked, then restart": {func(c *cluster) { c.setTokens(old, next); c.setTokens(next); c.restart() }, 0},
		"revoked by a restart":  {func(c *cluster) { c.tokens = []string{testToken}; c.restart() }, 0},
		"replaced":              {func(c *cluster) { c.setTokens(next) }, auth.RetirementTime},
		"replaced by a restart": {func(c *cluster) { c.tokens = []string{next}; c.restart() }, auth.RetirementTime},
		"replaced, then restart": {func(c *cluster) {
			c.setTokens(next)
			synctest.Sleep(time.Minute)
			c.restart()
		}, auth.RetirementTime - time.Minute},
	}
	for holder, hold := range holders {
		for name, removal := range removals {
			t.Run(holder+", "+name, func(t *testing.T) {
				inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
					synctest.Sleep(0)
					c.setTokens(old, testToken)
					_, lease := c.callWith(old, "acquire", `{"ttl_ms":3600000,`+callerField+"}")
					c.callWith(old, "renew", lease.body())
					hold(c, lease)
					synctest.Sleep(time.Second / 2)
					removal.remove(c)
					if removal.grace > 0 {
						synctest.Sleep(removal.grace - testTTL)
						if code, _ := c.callWith(old, "renew", lease.body()); code != 200 {
							t.Errorf("a renewal with the retired token: got status %d", code)
						}
						synctest.Sleep(testTTL)
					}
					synctest.Sleep(testTTL / 2)
					c.wantHeld(true, "while the last response may promise the lock")
					if code, _ := c.callWith(old, "renew", lease.body()); code != 401 {
						t.Errorf("a renewal with the revoked token: got status %d", code)
					}
					synctest.Sleep(testTTL/2 + time.Millisecond)
					c.wantHeld(false, "one lease TTL after the revocation")
					if code, _ := c.send("", "GET /v1/locks/x/value", "", wire.ValueSecretHeader, lease.ValueSecret); code != 409 {
						t.Errorf("the value secret: got status %d", code)
					}
				})
			})
		}
	}
}

func TestValidTokenKeepsTheLeaseOfARevokedOne(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		c.setTokens(testToken, nextToken)
		_, lease := c.callWith(testToken, "acquire", "{"+callerField+"}")
		c.callWith(testToken, "watch", lease.with(commandField))
		synctest.Sleep(time.Minute) // Only the command keeps the lease.
		c.setTokens(nextToken)
		synctest.Sleep(testTTL / 2)
		c.callWith(nextToken, "renew", lease.body())
		synctest.Sleep(time.Minute)
		if code, _ := c.callWith(nextToken, "release", lease.body()); code != 200 {
			t.Errorf("the release: got status %d", code)
		}
	})
}

func TestTokenThatIsListedAgainStaysValid(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		c.setTokens(testToken)
		_, lease := c.callWith(testToken, "acquire", `{"ttl_ms":3600000}`)
		c.callWith(testToken, "renew", lease.body())
		c.setTokens(nextToken)
		c.setTokens(testToken)
		synctest.Sleep(auth.RetirementTime + time.Minute)
		if code, _ := c.callWith(testToken, "release", lease.body()); code != 200 {
			t.Errorf("the release: got status %d", code)
		}
	})
}

func TestBlockingCallsOfARevokedTokenEnd(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		c.setTokens(testToken, nextToken)
		holder, _ := c.clientWith(nextToken).Lock(t.Context(), "x", client.Options{})
		codes := make(chan int, 3)
		for request, body := range map[string]string{
			"POST /v1/locks/x/acquire":                      `{"wait_ms":3600000}`,
			"POST /v1/locks/%78/acquire":                    `{"wait_ms":3600000,"poll_ms":3600000,"secret":"0123456789abcdef"}`,
			"GET /v1/locks/y/holders?index=" + indexOf(nil): "",
		} {
			go func() {
				code, _ := c.send(testToken, request, body)
				codes <- code
			}()
		}
		synctest.Sleep(time.Second)
		c.setTokens(nextToken)
		if synctest.Sleep(time.Second); len(codes) != 3 || c.nodes.Node("n01").Status().Waiting != 0 {
			t.Errorf("%d of 3 calls have ended, and %d callers wait", len(codes), c.nodes.Node("n01").Status().Waiting)
		}
		for len(codes) > 0 {
			if code := <-codes; code != 401 {
				t.Errorf("got status %d, want 401", code)
			}
		}
		c.unlock(holder)
	})
}
