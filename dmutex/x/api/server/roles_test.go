package server

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/access"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// permissions is the expected access to each route. A new route fails the tests until it is listed
// here and in openapi.json.
//
// Each group of three has one character for the roles read, lock and admin: Y means served, "-"
// means 403, and "." means 401. The groups are: a token without a prefix, a name inside the token's
// prefix, a name outside it, and a retired token for a name inside and outside its prefix. The last
// character is for a caller without a valid token.
func permissions() map[string]string {
	return map[string]string{
		"POST /v1/locks/{name}/acquire":      "-YY -YY --- ... .-- .",
		"POST /v1/locks/{name}/renew":        "-YY -YY --- .YY .-- .",
		"POST /v1/locks/{name}/watch":        "-YY -YY --- .YY .-- .",
		"POST /v1/renew":                     "-YY -YY --- .YY .-- .",
		"POST /v1/locks/{name}/release":      "-YY -YY --- .YY .-- .",
		"POST /v1/locks/{name}/begin":        "-YY -YY --- .YY .-- .",
		"POST /v1/locks/{name}/finish":       "-YY -YY --- .YY .-- .",
		"POST /v1/locks/{name}/forget":       "-YY -YY --- .YY .-- .",
		"POST /v1/locks/{name}/pause":        "-YY -YY --- ... ... .",
		"POST /v1/locks/{name}/resume":       "-YY -YY --- ... ... .",
		"POST /v1/locks/{name}/force":        "--Y --Y --- ... ... .",
		"POST /v1/locks/{name}/step-down":    "--Y --Y --- ... ... .",
		"PUT /v1/locks/{name}/value":         "-YY -YY --- .YY .-- .",
		"GET /v1/locks/{name}/value":         "YYY YYY --- ... .-- .",
		"GET /v1/locks/{name}/holders":       "YYY YYY --- ... ... .",
		"GET /v1/locks/{name}":               "YYY YYY --- ... ... .",
		"GET /v1/values":                     "YYY YYY YYY ... ... .",
		"GET /v1/jobs":                       "YYY YYY YYY ... ... .",
		"GET /v1/jobs?name={name}":           "YYY YYY --- ... ... .",
		"GET /v1/cluster":                    "YYY YYY YYY ... ... .",
		"GET /v1/cluster?lock={name}":        "YYY YYY --- ... ... .",
		"GET /v1/cluster?cached&lock={name}": "YYY YYY --- ... ... .",
		"GET /v1/status":                     "YYY YYY YYY ... ... .",
		"POST /v1/init":                      "--Y --- --- ... ... .",
		"POST /v1/drain":                     "--Y --- --- ... ... .",
		"GET /v1/events":                     "YYY --- --- ... ... .",
		"GET /metrics":                       "YYY --- --- ... ... .",
		"GET /healthz":                       "YYY YYY YYY YYY YYY Y",
		"GET /readyz":                        "YYY YYY YYY YYY YYY Y",
		"GET /leaderz":                       "YYY YYY YYY YYY YYY Y",
		"GET /ui":                            "YYY YYY YYY YYY YYY Y",
		"GET /":                              "YYY YYY YYY YYY YYY Y",
	}
}

// tokensOf returns one token for each role, lowest first.
func tokensOf(prefix, secret string) (tokens []string) {
	for _, role := range access.RoleNames() {
		scope, _ := access.NewScope(role, prefix)
		tokens = append(tokens, scope.Token("a-secret-of-a-test-"+role+secret))
	}
	return tokens
}

// send makes a request, which is a method and a target, and returns the status and the body.
func (c *cluster) send(token, request, body string, header ...string) (int, string) {
	c.t.Helper()
	method, target, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(c.t.Context(), method, "http://localhost"+target, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+token)
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	response, err := (&http.Transport{DialContext: c.dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		c.t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text)
}

// access returns the characters of [permissions] for the given tokens. It checks that a refusal
// names a role, and acquires nothing.
func (c *cluster) access(request, name string, tokens ...string) (got string) {
	c.t.Helper()
	body := map[bool]string{true: `{"data":"YQ=="}`}[strings.HasPrefix(request, "PUT")]
	if strings.HasSuffix(request, wire.RenewAllPath) {
		body = fmt.Sprintf(`{"leases":[{"lock":%q}]}`, name)
	}
	for _, token := range tokens {
		acquired := c.nodes.Node("n01").Status().Acquired
		code, text := c.send(token, strings.ReplaceAll(request, "{name}", url.QueryEscape(name)), body)
		var failure status.Error
		_ = json.Unmarshal([]byte(text), &failure) // Not every response is an error.
		switch {
		case code == 401 && failure.Code == status.CodeUnauthorized:
			got += "."
		case code == 403 && failure.Code == status.CodePermissionDenied && strings.Contains(failure.Message, "needs the role "):
			got += "-"
		case code == 401, code == 403, code == 404, code == 405:
			got += fmt.Sprintf("(%d %s)", code, text)
		default:
			got += "Y"
			continue
		}
		if c.nodes.Node("n01").Status().Acquired != acquired {
			c.t.Errorf("%s was refused, but has acquired a lock", request)
		}
	}
	return got
}

func TestEachRouteIsRefusedOutsideItsRoleAndPrefix(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		c.server.cfg.History, c.server.cfg.Metrics = func(bool) wire.History { return wire.History{} }, http.RedirectHandler("/", http.StatusFound)
		global, limited, replaced := tokensOf("", "1"), tokensOf("billing/", "2"), tokensOf("billing/", "3")
		c.server.SetTokens(replaced...)
		c.server.SetTokens(slices.Concat(global, limited)...)
		for request, want := range permissions() {
			got := strings.Join([]string{
				c.access(request, "other", global...), c.access(request, "billing/x", limited...), c.access(request, "other", limited...),
				c.access(request, "billing/x", replaced...), c.access(request, "other", replaced...), c.access(request, "billing/x", ""),
			}, " ")
			if got != want {
				t.Errorf("%s:\n got %s\nwant %s", request, got, want)
			}
			synctest.Sleep(2 * testTTL) // The leases of this round expire.
		}
	})
}

func TestRoutesAndOpenAPIHaveTheExpectedRoles(t *testing.T) {
	want, served, documented := map[string]string{}, map[string]string{}, map[string]string{}
	for request, allowed := range permissions() {
		if !strings.Contains(request, "?") {
			want[request] = access.RoleNames()[strings.Index(allowed, "Y")]
		}
		if strings.HasSuffix(allowed, "Y") {
			want[request] = "none"
		}
	}
	for _, to := range (&Server{pools: newPools()}).newRoutes() {
		served[to.method+" "+to.path] = to.role.String()
	}
	spec := readSpec(t)
	for path := range spec.at("paths") {
		for method := range spec.at("paths", path) {
			documented[strings.ToUpper(method)+" "+path] = fmt.Sprint(spec.at("paths", path, method)["x-role"])
		}
	}
	for where, got := range map[string]map[string]string{"the table of routes": served, "openapi.json": documented} {
		for _, request := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want))) {
			if got[request] != want[request] {
				t.Errorf("%s: %s has the role %q, but this test expects %q", request, where, got[request], want[request])
			}
		}
	}
}

// A secret is of no use outside the prefix, and a reader cannot use it at all.
func TestStolenSecretDoesNotExtendAToken(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		lease := c.want("200", "other/acquire", `{"ttl_ms":60000}`)
		reader, limited := tokensOf("", "1")[0], tokensOf("billing/", "2")[2]
		c.server.SetTokens(reader, limited)
		for _, token := range []string{reader, limited} {
			code, _ := c.send(token, "GET /v1/locks/other/value", "", wire.SecretHeader, lease.Secret)
			if released, _ := c.send(token, "POST /v1/locks/other/release", lease.body()); code != 403 || released != 403 {
				t.Errorf("%s: got the statuses %d and %d, want 403", token, code, released)
			}
		}
		if code, text := c.send(limited, "POST /v1/locks/billing%2Fx/release", lease.body()); code != 409 {
			t.Errorf("the secret under another name: got %d %s, want 409", code, text)
		}
		c.server.SetTokens()
		c.want("200", "other/release", lease.body())
	})
}

func TestNoSpellingEscapesAPrefix(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		token := tokensOf("billing/", "")[1]
		s.server.SetTokens(token)
		for _, target := range []string{
			"billing", "Billing%2Fx", "billing%252Fx", "%2Fbilling%2Fx", "x%2F..%2Fbilling%2Fx", "billing%1Fslot%202", "%00billing%2Fx",
			"billing/x", "billing%2Fx/../other", "billing%2Fx/../../locks/other", "billing%2Fx//other", "other?name=billing%2F",
		} {
			code, _ := s.listener.raw(post(target+"/acquire", "{}", "Authorization: Bearer "+token))
			if code != 403 && code != 404 || s.node.locked.Load() != nil {
				t.Fatalf("%s: got status %d, want 403 or 404 without a call of the node", target, code)
			}
		}
		secret := token[strings.LastIndex(token, ":")+1:]
		for _, forged := range []string{secret, "admin:*:" + secret, "lock:*:" + secret, "lock:b:" + secret, "admin:billing/:" + secret} {
			if code, _ := s.listener.raw(post("billing%2Fx/acquire", "{}", "Authorization: Bearer "+forged)); code != 401 {
				t.Errorf("the edited token %s: got status %d, want 401", forged, code)
			}
		}
		s.listener.raw(post("billing%2F..%2Fother/acquire", "{}", "Authorization: Bearer "+token))
		if got := *s.node.locked.Load(); got != "billing/../other" {
			t.Errorf("the node saw %q, want the name unchanged", got)
		}
	})
}

func TestListingsRevealNothingOutsideThePrefix(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		for _, name := range []string{"billing/x", "hidden"} {
			lease, err := c.client.Lock(t.Context(), name, asJob())
			if err != nil || lease.FinishJob(t.Context(), nil) != nil {
				t.Fatalf("cannot run the job %s: %v", name, err)
			}
			defer c.unlock(lease)
		}
		global, limited := tokensOf("", "1")[0], tokensOf("billing/", "2")[0]
		c.server.SetTokens(global, limited)
		defer c.server.SetTokens()
		for _, target := range []string{"cluster?", "cluster?cached&", "jobs?"} {
			for _, query := range []string{"", "prefix=", "prefix=b&limit=1", "limit=1", "match=i"} {
				_, all := c.send(global, "GET /v1/"+target, "")
				_, text := c.send(limited, "GET /v1/"+target+query, "")
				if !strings.Contains(all, "hidden") || !strings.Contains(text, "billing/x") || strings.Contains(text, "hidden") || strings.Contains(text, "omitted") {
					t.Errorf("%s%s: got %s, want only billing/x of %s", target, query, text, all)
				}
			}
		}
	})
}

func TestRenewalAcrossThePrefixKeepsThePermittedLease(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		body, _ := json.Marshal(wire.RenewAllRequest{Leases: c.acquireKeys("y", "x")})
		token := tokensOf("x", "")[1]
		c.server.SetTokens(token)
		_, text := c.send(token, "POST "+wire.RenewAllPath, string(body))
		var got wire.RenewAllResponse
		_ = json.Unmarshal([]byte(text), &got) // An error leaves no result.
		if len(got.Leases) != 2 || got.Leases[0].Lease != nil || got.Leases[0].Error.Code != status.CodePermissionDenied || got.Leases[1].Lease == nil {
			t.Errorf("got %s, want a refusal of y, and a renewal of x", text)
		}
	})
}

func TestLockAllAcrossThePrefixHoldsNothing(t *testing.T) {
	inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
		token := tokensOf("x", "")[1]
		c.server.SetTokens(token)
		limited := client.New(client.Config{Dial: c.dial, Token: token})
		if _, err := limited.LockAll(t.Context(), map[string]client.Options{"x": {}, "y": {}}); status.CodeOf(err) != status.CodePermissionDenied {
			t.Errorf("got %v, want permission_denied", err)
		}
		c.wantHeld(false, "after the refusal")
	})
}

func TestLeaseOfALimitedTokenSurvivesRotationsAndARestart(t *testing.T) {
	inCluster(t, clusterOptions{members: 1, state: onDisk}, func(t *testing.T, c *cluster) {
		token := tokensOf("x", "")[1]
		c.tokens = []string{token}
		c.restart()
		c.client = client.New(client.Config{Dial: c.dial, Token: token, Clock: c.clock})
		lease := c.lock(client.Options{})
		c.restart()
		for round := range 3 { // Each round replaces as many tokens as an agent can have.
			var tokens []string
			for i := range access.MaxTokens {
				tokens = append(tokens, tokensOf("x", fmt.Sprint(round, "-", i))[1])
			}
			c.server.SetTokens(tokens...)
		}
		synctest.Sleep(3 * testTTL)
		c.unlock(lease)
	})
}
