package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/client"
)

func TestInspectionHasATimeout(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.node.slow = true
		began := time.Now()
		if status, body := s.listener.raw(get("/v1/cluster")); status != http.StatusOK || time.Since(began) != inspectTimeout {
			t.Errorf("%d %s after %v, want an answer after %v", status, body, time.Since(began), inspectTimeout)
		}
	})
}

func TestForce(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		if status, body := s.listener.raw(post("dns%2Fx/force", `{"who":"ann","lease_id":"1.2.3.4"}`)); status != 200 ||
			strings.TrimSpace(body) != `{"lock":"dns/x","host":"web","node":"b","request_id":"b.1.2.3","lease_id":"b.1.2.3.4"}` {
			t.Errorf("force: %d %s", status, body)
		}
		if want := []string{"ann 1.2.3.4"}; !reflect.DeepEqual(s.node.forces, want) {
			t.Errorf("the node was given %q, want %q", s.node.forces, want)
		}
		for code, want := range map[status.Code]int{status.CodeNotHeld: 409, status.CodeHolderSilent: 504, status.CodeBadRequest: 400, status.CodeClosed: 503} {
			s.node.forceErr = &status.Error{Code: code}
			if status, body := s.listener.raw(post("x/force", `{"who":"ann","lease_id":"1.2.3.4"}`)); status != want {
				t.Errorf("%s: %d %s, want %d", code, status, body, want)
			}
		}
		for body, want := range map[string]int{``: 400, `{"who":"ann"}`: 400, `{"whom":1}`: 400, `{"who":"` + strings.Repeat("a", maxBodyBytes) + `"}`: 413} {
			if status, text := s.listener.raw(post("x/force", body)); status != want {
				t.Errorf("%.20q: %d %s, want %d", body, status, text, want)
			}
		}
	})
}

func TestEventsReportHowManyWereOmitted(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		if answer, err := s.client.History(t.Context()); err != nil || len(answer.Entries) != 2 || answer.Node != "a" {
			t.Errorf("got %+v, %v; want both events", answer, err)
		}
		if status, body := s.listener.raw(get("/v1/events?limit=1")); status != http.StatusOK || !strings.Contains(body, `"text":"b is up"`) ||
			strings.Contains(body, "b is down") || !strings.Contains(body, `"omitted":1`) {
			t.Errorf("%d %s, want one event of two", status, body)
		}
	})
}

func TestClusterIsFilteredAndLimited(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		s.node.locks = []status.Lock{{Name: "dns/a"}, {Name: "dns/b"}, {Name: "job/a"}}
		for query, want := range map[string]string{
			"":                    "dns/a dns/b job/a +0",
			"limit=1":             "dns/a +2",
			"prefix=dns/&limit=1": "dns/a +1",
			"match=/a&cached":     "dns/a job/a +0",
			"match=/b&cached":     "dns/b +0",
			"prefix=a":            "+0",
		} {
			var cluster status.Cluster
			code, body := s.listener.raw(get("/v1/cluster?" + query))
			if err := json.Unmarshal([]byte(body), &cluster); err != nil || code != http.StatusOK || cluster.Locks == nil {
				t.Fatalf("%s: got %d %s, want a list of locks", query, code, body)
			}
			var got string
			for _, l := range cluster.Locks {
				got += l.Name + " "
			}
			if got += fmt.Sprint("+", cluster.Omitted); got != want {
				t.Errorf("%s: got %q, want %q", query, got, want)
			}
		}
	})
}

func TestStatusRequestsAreValidated(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		for path, want := range map[string]int{
			"/v1/locks/dns%2Fz": 200, "/v1/locks/bad": 400, "/v1/locks/a/b": 404,
			"/v1/cluster?limit=0": 400, "/v1/cluster?limit=10001": 400, "/v1/cluster?lock=bad": 400, "/v1/cluster?lock=bad&cached": 400,
		} {
			if code, body := s.listener.raw(get(path)); code != want {
				t.Errorf("GET %s: %d %s, want %d", path, code, body, want)
			}
		}
	})
}

func TestRequestForAllLocksNamesTheRightPath(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		for _, path := range []string{"/v1/locks", "/v1/locks/"} {
			if code, body := s.listener.raw(get(path)); code != 404 || !strings.Contains(body, "GET /v1/cluster") {
				t.Errorf("GET %s: %d %s, want 404 and the path that lists the locks", path, code, body)
			}
		}
	})
}

func TestOtherLocksDoNotHideThoseOfAPrefix(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		global, limited := tokensOf("", "1")[0], tokensOf("z/", "2")[0]
		s.server.SetTokens(global, limited)
		s.node.reads, s.node.locks = 2, []status.Lock{{Name: "a"}, {Name: "za"}, {Name: "zb"}, {Name: "z/1"}}
		for _, query := range []string{"", "cached&"} {
			for prefix, token := range map[string]string{"z/": global, "z": limited, "": limited} {
				path := "/v1/cluster?" + query + "prefix=" + prefix
				_, body := s.listener.raw(get(path, "Authorization: Bearer "+token))
				if !strings.Contains(body, `"z/1"`) || strings.Contains(body, "truncated") {
					t.Errorf("%s: %s", path, body)
				}
			}
		}
	})
}

func TestCachedRequestsShareAnInspection(t *testing.T) {
	withFakeNode(t, func(t *testing.T, s *stubbedServer) {
		wantInspections := func(path string, want int64) {
			t.Helper()
			var wg sync.WaitGroup
			for range 5 {
				wg.Go(func() { s.listener.raw(get(path)) })
			}
			if wg.Wait(); s.node.looks.Load() != want {
				t.Errorf("%s: %d inspections so far, want %d", path, s.node.looks.Load(), want)
			}
		}
		wantInspections("/v1/cluster?cached", 1)
		synctest.Sleep(cacheTime - 1)
		wantInspections("/v1/cluster?cached", 1)
		synctest.Sleep(1)
		wantInspections("/v1/cluster?cached", 2)
		wantInspections("/v1/cluster", 7)
		for i := range maxCached - 1 {
			s.listener.raw(get(fmt.Sprint("/v1/cluster?cached&lock=", i)))
		}
		if code, body := s.listener.raw(get("/v1/cluster?cached&lock=x")); code != http.StatusServiceUnavailable {
			t.Errorf("with a full cache: got %d %s, want 503", code, body)
		}
	})
}

// An agent that admits no caller must not claim that locks work, although its node is healthy.
func TestAgentThatRefusesCallersIsCritical(t *testing.T) {
	for want, refuse := range map[string]func(*Server){
		"":              func(*Server) {},
		"shutting down": (*Server).Stop,
		"limit":         func(s *Server) { s.cfg.MaxLeases = 1 },
	} {
		inCluster(t, clusterOptions{members: 1}, func(t *testing.T, c *cluster) {
			holder := c.lock(client.Options{})
			synctest.Wait()
			refuse(c.server)
			cluster, err := c.client.Inspect(t.Context(), client.Query{})
			own, _ := c.client.Status(t.Context())
			probe := httptest.NewRecorder()
			c.server.Handler().ServeHTTP(probe, httptest.NewRequest(http.MethodGet, "http://localhost"+readyPath, nil))
			works := []bool{cluster.Health != status.HealthCritical, cluster.Available, cluster.Ready, own.Ready, probe.Code == http.StatusOK}
			if err != nil || slices.Contains(works, want != "") || !strings.Contains(cluster.Summary, want) {
				t.Errorf("%q: got %v, %q and %v, want all of them %v", want, works, cluster.Summary, err, want == "")
			}
			c.unlock(holder)
		})
	}
}
