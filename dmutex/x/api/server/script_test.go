package server

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// script plays one story of testdata/scripts.txt, which describes the format.
type script struct {
	*cluster

	secret     string // The secret of the latest lease that a call in the foreground has acquired.
	background sync.WaitGroup
}

func TestScripts(t *testing.T) {
	scripts, err := os.ReadFile("testdata/scripts.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, story := range strings.Split(string(scripts), "\n\n")[1:] {
		lines := strings.Split(strings.TrimSpace(story), "\n")
		t.Run(lines[0], func(t *testing.T) {
			opts := clusterOptions{members: 3, state: onDisk}
			if strings.Contains(lines[0], "at the default") {
				opts.ttl = proxy.DefaultLeaseTTL
			}
			if strings.Contains(lines[0], "without state") {
				opts.state = noState
			}
			inCluster(t, opts, func(_ *testing.T, c *cluster) {
				s := &script{cluster: c}
				for _, line := range lines[1:] {
					s.play(line)
				}
				s.background.Wait()
			})
		})
	}
}

func (s *script) play(line string) {
	step, want, _ := strings.Cut(line, " -> ")
	verb, rest, _ := strings.Cut(step, " ")
	n, _ := strconv.Atoi(step[strings.LastIndex(step, " ")+1:])
	ms := time.Duration(n) * time.Millisecond
	if times, err := strconv.Atoi(verb); err == nil {
		for i := range times {
			s.play(strings.ReplaceAll(line[len(verb)+1:], "%i", strconv.Itoa(i)))
		}
		return
	}
	action := map[string]func(){
		"&":        func() { secret := s.secret; s.background.Go(func() { s.request(rest, secret, want) }) },
		"sleep":    func() { synctest.Sleep(ms) },
		"ends":     func() { synctest.Sleep(ms - 1); s.wantHeld(true, line); synctest.Sleep(1); s.wantHeld(false, line) },
		"free":     func() { s.wantHeld(false, line) },
		"slow":     func() { s.delays.Store(strings.Fields(rest)[0], ms) },
		"stall":    func() { s.stalled.Add(int64(ms)) },
		"kill":     func() { s.processes.kill(n) },
		"maxconns": func() { s.server.cfg.MaxConns = func() int { return n } },
		"isolate":  func() { s.nodes.Links().Isolate("n01") },
		"heal":     func() { s.nodes.Links().Heal() },
		"crash":    s.crashOthers,
		"drain":    func() { s.server.Stop() },
		"stopping": func() { s.delays.Store("Suspend", time.Second/10); s.background.Go(s.restart) },
		"restart":  s.restart,
		"lost":     func() { s.match(line, fmt.Sprint(s.nodes.Node("n01").Status().Lost), want) },
		"log": func() {
			text, _ := cmp.Or(s.log.LastEntry(), s.server.cfg.Log.WithField("", "")).String()
			s.match(line, text, want)
		},
	}[verb]
	if action == nil {
		action = func() { s.secret = cmp.Or(s.request(step, s.secret, want), s.secret) }
	}
	synctest.Sleep(0)
	action()
	synctest.Sleep(0)
}

// crashOthers crashes the other members, and starts them again at once.
func (s *script) crashOthers() {
	for _, name := range []string{"n02", "n03"} {
		s.nodes.Kill(name)
		if _, err := s.nodes.Restart(name); err != nil {
			s.t.Error(err)
		}
	}
}

// request makes a call, checks the response, and returns the secret in it.
func (s *script) request(step, secret, want string) string {
	step, hangup, _ := strings.Cut(step, " hangup ")
	timeout, _ := time.ParseDuration(cmp.Or(hangup, "5m"))
	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()
	call, _, _ := strings.Cut(step, " {")
	body := strings.NewReplacer(
		"$", `"secret":"`+secret+`"`, "OWN", ownSecret, "CALLER", callerField, "COMMAND", commandField, "TIME", `"2000-01-01T00:00:00Z"`,
	).Replace(regexp.MustCompile(`(\w+):`).ReplaceAllString(step[len(call):], `"$1":`))
	began, got := time.Now(), &reply{}
	if call, sequence, leased := strings.Cut(call, " #"); strings.Contains(call, " ") {
		var header []string
		if leased {
			header = []string{wire.SecretHeader, secret, wire.SequenceHeader, sequence}
		}
		code, text := s.send("", strings.Replace(call, " x", " "+locksPath+"x", 1), body, header...)
		got.outcome, got.text = strconv.Itoa(code), text
	} else {
		got = s.call(ctx, call, body)
	}
	s.match(step, fmt.Sprintf("%s %s @%d", got.outcome, got.text, time.Since(began).Milliseconds()), want)
	return got.Secret
}

func (s *script) match(step, got, want string) {
	got = strings.ReplaceAll(got, `"`, "")
	for word := range strings.FieldsSeq(want) {
		word, absent := strings.CutPrefix(word, "!")
		if regexp.MustCompile(`(^|[^\w.])`+regexp.QuoteMeta(word)+`($|\W)`).MatchString(got) == absent {
			s.t.Errorf("%s: got %s, want %s", step, got, want)
			return
		}
	}
}
