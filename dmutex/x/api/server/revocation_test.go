package server

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/node/lab/testsize"
)

// callWith makes a call for the lock x with an API token, and returns the status and the response.
func (s *site) callWith(token, call, body string) (int, *reply) {
	code, text := s.send(token, "POST /v1/locks/x/"+call, body)
	got := new(reply)
	_ = json.Unmarshal([]byte(text), got)
	return code, got
}

// Each holder has the lock x, which it would keep for an hour or more.
func TestLeaseOfARemovedTokenEnds(t *testing.T) {
	testsize.SkipUnlessFull(t)
	old, next := tokensOf("x", "1")[1], tokensOf("x", "2")[1]
	holders := map[string]func(s *site, lease *reply){
		"a long TTL": func(*site, *reply) {},
		"a command":  func(s *site, lease *reply) { s.callWith(old, "watch", lease.with(commandField)) },
		"long watches": func(s *site, lease *reply) {
			s.callWith(old, "watch", lease.with(commandField))
			for i := range 20 {
				go s.callWith(old, "watch", lease.with(fmt.Sprintf(`"wait_ms":%d`, 1000*i)))
			}
		},
	}
	removals := map[string]struct {
		remove func(s *site)
		grace  time.Duration
	}{
		"revoked":               {func(s *site) { s.setTokens(testToken) }, 0},
		"revoked after overlap": {func(s *site) { s.setTokens(old, next); s.setTokens(next) }, 0},
		"revoked, then restart": {func(s *site) { s.setTokens(old, next); s.setTokens(next); s.restart() }, 0},
		"revoked by a restart":  {func(s *site) { s.tokens = []string{testToken}; s.restart() }, 0},
		"replaced":              {func(s *site) { s.setTokens(next) }, retirementTime},
		"replaced by a restart": {func(s *site) { s.tokens = []string{next}; s.restart() }, retirementTime},
		"replaced, then restart": {func(s *site) {
			s.setTokens(next)
			sleep(time.Minute)
			s.restart()
		}, retirementTime - time.Minute},
	}
	for holder, hold := range holders {
		for name, removal := range removals {
			t.Run(holder+", "+name, func(t *testing.T) {
				atSite(t, 1, true, func(t *testing.T, s *site) {
					sleep(0)
					s.setTokens(old, testToken)
					_, lease := s.callWith(old, "acquire", `{"ttl_ms":3600000,`+callerField+"}")
					s.callWith(old, "renew", lease.body())
					hold(s, lease)
					sleep(time.Second / 2)
					removal.remove(s)
					if removal.grace > 0 {
						sleep(removal.grace - testTTL)
						if code, _ := s.callWith(old, "renew", lease.body()); code != 200 {
							t.Errorf("a renewal with the retired token: got status %d", code)
						}
						sleep(testTTL)
					}
					sleep(testTTL / 2)
					s.wantHeld(true, "while the last response may promise the lock")
					if code, _ := s.callWith(old, "renew", lease.body()); code != 401 {
						t.Errorf("a renewal with the revoked token: got status %d", code)
					}
					sleep(testTTL/2 + time.Millisecond)
					s.wantHeld(false, "one lease TTL after the revocation")
					if code, _ := s.send("", "GET /v1/locks/x/value", "", wire.ValueSecretHeader, lease.ValueSecret); code != 409 {
						t.Errorf("the value secret: got status %d", code)
					}
				})
			})
		}
	}
}

func (s *site) setTokens(tokens ...string) {
	s.tokens = tokens
	s.server.SetTokens(tokens...)
}

func TestValidTokenKeepsTheLeaseOfARevokedOne(t *testing.T) {
	atSite(t, 1, false, func(t *testing.T, s *site) {
		s.setTokens(testToken, nextToken)
		_, lease := s.callWith(testToken, "acquire", "{"+callerField+"}")
		s.callWith(testToken, "watch", lease.with(commandField))
		sleep(time.Minute) // Only the command keeps the lease.
		s.setTokens(nextToken)
		sleep(testTTL / 2)
		s.callWith(nextToken, "renew", lease.body())
		sleep(time.Minute)
		if code, _ := s.callWith(nextToken, "release", lease.body()); code != 200 {
			t.Errorf("the release: got status %d", code)
		}
	})
}

func TestTokenThatIsListedAgainStaysValid(t *testing.T) {
	atSite(t, 1, false, func(t *testing.T, s *site) {
		s.setTokens(testToken)
		_, lease := s.callWith(testToken, "acquire", `{"ttl_ms":3600000}`)
		s.callWith(testToken, "renew", lease.body())
		s.setTokens(nextToken)
		s.setTokens(testToken)
		sleep(retirementTime + time.Minute)
		if code, _ := s.callWith(testToken, "release", lease.body()); code != 200 {
			t.Errorf("the release: got status %d", code)
		}
	})
}

func TestBlockingCallsOfARevokedTokenEnd(t *testing.T) {
	atSite(t, 1, false, func(t *testing.T, s *site) {
		s.setTokens(testToken, nextToken)
		holder, _ := s.clientWith(nextToken).Lock(t.Context(), "x", client.Options{})
		codes := make(chan int, 3)
		for request, body := range map[string]string{
			"POST /v1/locks/x/acquire":                      `{"wait_ms":3600000}`,
			"POST /v1/locks/%78/acquire":                    `{"wait_ms":3600000,"poll_ms":3600000,"secret":"0123456789abcdef"}`,
			"GET /v1/locks/y/holders?index=" + indexOf(nil): "",
		} {
			go func() {
				code, _ := s.send(testToken, request, body)
				codes <- code
			}()
		}
		sleep(time.Second)
		s.setTokens(nextToken)
		if sleep(time.Second); len(codes) != 3 || s.cluster.Node("n01").Status().Waiting != 0 {
			t.Errorf("%d of 3 calls have ended, and %d callers wait", len(codes), s.cluster.Node("n01").Status().Waiting)
		}
		for len(codes) > 0 {
			if code := <-codes; code != 401 {
				t.Errorf("got status %d, want 401", code)
			}
		}
		s.unlock(holder)
	})
}
