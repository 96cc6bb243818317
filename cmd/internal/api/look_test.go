package api

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
)

func threeMembers(s *Snapshot) {
	*s = Snapshot{
		Version: Version, Node: "a", Silent: []string{"c"},
		Members: []Member{{Name: "a", Up: true}, {Name: "b", Starting: true}, {Name: "c"}},
		Locks:   []Lock{{Name: "x", Holder: &Holder{Node: "b", SinceMS: 5, KeptMS: 5}}, {Name: "y"}},
	}
}

func TestLooks(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.node.show(threeMembers)
		for path, want := range map[string]string{
			"/v1/locks":         `{"version":1,"node":"a","locks":[{"name":"x"`,
			"/v1/locks?limit=1": `"truncated":true,"silent":["c"],"no_quorum":false}`,
			"/v1/locks?name=z":  `"locks":[{"name":"z","waiters":null,"waiting":0,"missing":["c"],"obtainable":true`,
			"/v1/locks/dns%2Fz": `{"version":1,"node":"a","lock":{"name":"dns/z"`,
			"/v1/members":       `"members":[{"name":"a","up":true`,
			"/v1/tree?lock=z": `"members":[{"name":"a","state":"up","on_path":true},` +
				`{"name":"b","parent":"a","state":"starting","on_path":true},{"name":"c","parent":"a","state":"down","on_path":false}]`,
			"/v1/snapshot?lock=z": `"lock":{"name":"z"`,
			"/v1/status":          `{"version":1,"name":"a"`,
		} {
			if status, body := w.raw(get(path)); status != http.StatusOK || !strings.Contains(body, want) {
				t.Errorf("GET %s: %d %s, want %s", path, status, body, want)
			}
		}
		for path, want := range map[string]int{
			"/v1/locks?limit=0": 400, "/v1/locks?limit=10001": 400, "/v1/locks/bad": 400, "/v1/tree?lock=bad": 400,
			"/v1/watch?lock=bad%07": 400, "/v1/locks/a/b": 404,
		} {
			if status, body := w.raw(get(path)); status != want {
				t.Errorf("GET %s: %d %s, want %d", path, status, body, want)
			}
		}
	})
}

// What a node does not answer in time ends after 2 s.
func TestLooksAreBounded(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.node.slow = true
		began := time.Now()
		if status, body := w.raw(get("/v1/locks")); status != http.StatusOK || time.Since(began) != lookTime {
			t.Errorf("%d %s after %v, want an answer after %v", status, body, time.Since(began), lookTime)
		}
	})
}

func TestForce(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		if status, body := w.raw(post("dns%2Fx/force", `{"who":"ann","hold":"1.2.3.4"}`)); status != 200 ||
			strings.TrimSpace(body) != `{"version":1,"lock":"dns/x","node":"b","id":"b.1.2.3","hold":"b.1.2.3.4"}` {
			t.Errorf("force: %d %s", status, body)
		}
		if want := []string{"ann 1.2.3.4"}; !reflect.DeepEqual(w.node.forces, want) {
			t.Errorf("the node was given %q, want %q", w.node.forces, want)
		}
		for code, want := range map[client.Code]int{client.CodeNotHeld: 409, client.CodeHolderSilent: 504, client.CodeInvalidName: 400, client.CodeClosed: 503} {
			w.node.forceErr = &client.Error{Code: code}
			if status, body := w.raw(post("x/force", `{"who":"ann"}`)); status != want {
				t.Errorf("%s: %d %s, want %d", code, status, body, want)
			}
		}
		for body, want := range map[string]int{``: 400, `{"whom":1}`: 400, `{"who":"` + strings.Repeat("a", maxBodyBytes) + `"}`: 413} {
			if status, text := w.raw(post("x/force", body)); status != want {
				t.Errorf("%.20q: %d %s, want %d", body, status, text, want)
			}
		}
	})
}

// listen opens a stream and returns its lines, without empty ones.
func (w *world) listen(query string) (lines <-chan string, leave func()) {
	w.t.Helper()
	conn, err := w.listener.dial(w.t.Context(), "", "")
	if err != nil {
		w.t.Fatal(err)
	}
	if _, err := io.WriteString(conn, get("/v1/watch"+query)); err != nil {
		w.t.Fatal(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || response.StatusCode != http.StatusOK {
		w.t.Fatalf("events: %v %v", response, err)
	}
	c := make(chan string, 100)
	go func() {
		defer close(c)
		scan := bufio.NewScanner(response.Body)
		for scan.Scan() {
			if scan.Text() != "" {
				c <- scan.Text()
			}
		}
	}()
	return c, func() { _ = conn.Close() }
}

func wantSnapshot(t *testing.T, lines <-chan string) Snapshot {
	t.Helper()
	for line := range lines {
		if text, ok := strings.CutPrefix(line, "data: "); ok {
			var s Snapshot
			if err := json.Unmarshal([]byte(text), &s); err != nil {
				t.Fatal(err)
			}
			return s
		}
	}
	t.Fatal("the stream has ended")
	return Snapshot{}
}

func TestEvents(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		w.node.show(threeMembers)
		lines, leave := w.listen("?lock=x&limit=1")
		first := wantSnapshot(t, lines)
		if first.Lock == nil || first.Lock.Name != "x" || len(first.Locks) != 1 || !first.Truncated || len(first.Tree) != 3 {
			t.Errorf("the first event is %+v", first)
		}
		began := time.Now()
		w.node.show(func(s *Snapshot) { s.Members[2].Up = true })
		if s := wantSnapshot(t, lines); !s.Members[2].Up || time.Since(began) > pollEvery {
			t.Errorf("%+v after %v", s.Members, time.Since(began))
		}
		began = time.Now()
		w.node.show(func(s *Snapshot) { s.Members[0].RTTMS = 7 })
		if s := wantSnapshot(t, lines); s.Members[0].RTTMS != 7 || time.Since(began) != figuresEvery {
			t.Errorf("a change of times only came after %v, want %v", time.Since(began), figuresEvery)
		}
		began = time.Now()
		w.node.show(func(s *Snapshot) { s.Locks[0].Holder = &Holder{Node: "b", KeptMS: 4} })
		if s := wantSnapshot(t, lines); s.Locks[0].Holder.KeptMS != 4 || time.Since(began) != figuresEvery {
			t.Errorf("a job that counts as done for less long came after %v, want %v", time.Since(began), figuresEvery)
		}
		others := make([]func(), 0, maxListeners)
		for range maxListeners - 1 {
			_, away := w.listen("")
			others = append(others, away)
		}
		if status, body := w.raw(get("/v1/watch")); status != http.StatusServiceUnavailable {
			t.Errorf("one listener too many: %d %s", status, body)
		}
		w.sleep(0)
		before := w.node.looks.Load()
		w.sleep(10 * pollEvery)
		if looks := w.node.looks.Load() - before; looks != 10 {
			t.Errorf("%d looks in ten periods for %d listeners", looks, maxListeners)
		}
		leave()
		for _, away := range others {
			away()
		}
		w.sleep(figuresEvery + aliveEvery) // a stream that has ended shows at the next write
		before = w.node.looks.Load()
		w.sleep(10 * pollEvery)
		if w.node.looks.Load() != before {
			t.Error("it looks though nobody listens")
		}
	})
}

func TestEventsStayOpen(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		lines, leave := w.listen("")
		defer leave()
		for line := range lines {
			if line == ": alive" {
				break
			}
		}
		if took := time.Since(w.began); took != aliveEvery {
			t.Errorf("a sign of life after %v, want %v", took, aliveEvery)
		}
	})
}

func TestWhyUnavailable(t *testing.T) {
	for want, l := range map[string]Lock{
		"": {Available: true, Missing: []string{"c"}},
		"cannot be locked: b, c are missing; it is enough if b comes back":         {Missing: []string{"b", "c"}, Enough: []string{"b"}},
		"cannot be locked: b, c, d are missing; it is enough if b and c come back": {Missing: []string{"b", "c", "d"}, Enough: []string{"b", "c"}},
		"cannot be locked: b, c are missing":                                       {Missing: []string{"b", "c"}, Enough: []string{"b", "c"}},
		"cannot be locked: b is missing":                                           {Missing: []string{"b"}},
	} {
		if got := l.WhyUnavailable(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// A look at many locks at once collects them all. The race detector watches.
func TestLookAtManyLocks(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		e := w.server.watchers
		want := []string{"", "a", "b", "c", "d", "e", "f", "g"}
		for _, name := range want {
			e.listeners[&listener{lock: name, news: make(chan Snapshot, 1)}] = struct{}{}
		}
		got := e.look(t.Context())
		clear(e.listeners)
		for _, name := range want {
			if s, ok := got[name]; !ok || (name != "") != (s.Lock != nil) {
				t.Errorf("lock %q: snapshot %+v, %v, want one that shows it", name, s, ok)
			}
		}
	})
}

// What happened recently comes with how much of it limit has left out.
func TestRecentEvents(t *testing.T) {
	inWorld(t, 0, func(t *testing.T, w *world) {
		if answer, err := w.client.Events(t.Context()); err != nil || len(answer.Events) != 2 || answer.Node != "a" {
			t.Errorf("got %+v, %v; want both events", answer, err)
		}
		if status, body := w.raw(get("/v1/events?limit=1")); status != http.StatusOK || !strings.Contains(body, `"text":"b is up"`) ||
			strings.Contains(body, "b is down") || !strings.Contains(body, `"total":2`) {
			t.Errorf("%d %s, want one event of two", status, body)
		}
	})
}
