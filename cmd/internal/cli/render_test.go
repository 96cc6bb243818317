package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/api"
)

func TestLookTexts(t *testing.T) {
	held := status.Lock{
		Name: "nightly", Waiting: 3, Missing: []string{"c"}, Available: true,
		Holder:  &status.Holder{Node: "a", Holds: true, Label: "x\x1b[2J", PID: 7, SinceMS: 61_400, RemainingMS: 2_400, Token: 5, Rule: "tree", KnownFrom: "holder", Hold: "1.2.3.4", Granted: []string{"a", "b"}},
		Waiters: []status.Waiter{{Position: 1, Node: "b", SinceMS: 1200, PID: 8}},
	}
	done := status.Lock{Name: "backup:done", Holder: &status.Holder{Node: "h1", Holds: true, Label: "done", SinceMS: 720_000, KeptMS: 39_600_000}}
	byHand := status.Lock{Name: "report:done", Holder: &status.Holder{Node: "h2", Holds: true, Label: "done", SinceMS: 5000}}
	stuck := status.Lock{Name: "other", Missing: []string{"b", "c"}, Enough: []string{"b"}, Holder: &status.Holder{Node: "c", KnownFrom: "members"}}
	for name, test := range map[string]struct{ got, want string }{
		"locks": {locksText([]status.Lock{done, held, stuck, byHand}, true, false), `
LOCK     HOLDER  FOR   WAITING  PID  TOKEN  LABEL
nightly  a       1m1s  3        7    5      x\x1b[2J
other    (c)     0s    0        -    -      -

backup  done by h1  12m0s ago  counts for another 11h0m0s
report  done by h2  5s ago
other cannot be locked: b, c are missing; it is enough if b comes back
there are more locks than are shown; name one
`},
		"only done": {locksText([]status.Lock{done}, false, false), `
nobody holds a lock, or waits for one

backup  done by h1  12m0s ago  counts for another 11h0m0s
`},
		"none":         {locksText(nil, false, false), "\nnobody holds a lock, or waits for one\n"},
		"no quorum":    {locksText(nil, false, true), "\nthe holders of locks are unknown: no quorum\n"},
		"free":         {lockText(&status.Lock{Name: "a", Available: true, Missing: []string{"b"}}), "\na is free\ndown, or just started: b\n"},
		"free or held": {lockText(&status.Lock{Name: "a", Missing: []string{"b", "c"}}), "\nthe holder of a is unknown: no quorum\na cannot be locked: b, c are missing\n"},
		"lock": {lockText(&held), `
LOCK     HOLDER  FOR   WAITING  PID  TOKEN  LABEL
nightly  a       1m1s  3        7    5      x\x1b[2J
hold 1.2.3.4, granted by a, b
PLACE  NODE  WAITING  PID  LABEL
1      b     1.2s     8    -
and 2 more
down, or just started: c
`},
		"members": {membersText([]status.Member{
			{Name: "a", Up: true, Self: true, Vote: "tree", StartedAt: "2026-01-02T03:04:05Z", Version: "v1.2.3", Addr: "h1:7946", CertExpiry: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)},
			{Name: "b", Starting: true, QuarantineLeftMS: 900, RTTMS: 0.25, Session: "3"},
			{Name: "c", DownSince: time.Date(2026, 1, 2, 4, 0, 0, 0, time.UTC)},
			{Name: "d", Up: true, Differs: true},
			{Name: "e", Up: true, NoAnswerAt: "10.0.0.1:7946"},
			{Name: "f", Unreachable: true},
			{Name: "g"},
		}), `
MEMBER          STATE                                ADDRESS  VOTE  SESSION  ROUND TRIP  STARTED               VERSION  CERT EXPIRES
a (this agent)  [+] up                               h1:7946  tree  -        -           2026-01-02T03:04:05Z  v1.2.3   2027-01-02
b               [~] starting, ready in 900ms         -        -     3        0.2ms       -                     -        -
c               [x] down since 2026-01-02T04:00:00Z  -        -     -        -           -                     -        -
d               [x] other settings                   -        -     -        -           -                     -        -
e               [+] up, cannot reach this agent at 10.0.0.1:7946  -  -  -    -           -                     -        -
f               [x] unreachable from here            -        -     -        -           -                     -        -
g               [x] down                             -        -     -        -           -                     -        -
`},
		"starts": {startsText([]status.Member{
			{Name: "a", Start: "clean"}, {Name: "b", Start: "it crashed\x1b"}, {Name: "c", Start: "clean"}, {Name: "older"},
		}), `
last start of a, c: a clean restart
last start of b: from scratch (it crashed\x1b)
`},
		"tree": {treeText([]status.TreeMember{
			{Name: "a", State: "up", OnPath: true},
			{Name: "b", Parent: "a", State: "down"},
			{Name: "d", Parent: "b", State: "starting"},
			{Name: "c\x1b", Parent: "a", State: "up", OnPath: true},
		}), `
a [+] up <- asked
|-- b [x] down
|   ` + "`" + `-- d [~] starting
` + "`" + `-- c\x1b [+] up <- asked
`},
	} {
		if got := "\n" + test.got; squeeze(got) != squeeze(test.want) {
			t.Errorf("%s:%s\nwant%s", name, got, test.want)
		}
	}
}

// squeeze makes runs of spaces one: columns are the table writer's.
func squeeze(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		indent := line[:len(line)-len(strings.TrimLeft(line, " "))]
		lines = append(lines, indent+strings.Join(strings.Fields(line), " "))
	}
	return strings.Join(lines, "\n")
}

// What never ends, or is no tree, is drawn as far as it is one.
func TestTreeTextEnds(t *testing.T) {
	got := treeText([]status.TreeMember{{Name: "a"}, {Name: "a", Parent: "a"}, {Name: "b", Parent: "c"}, {Name: "c", Parent: "b"}})
	if strings.Count(got, "\n") != 1 {
		t.Errorf("drew %q", got)
	}
}

func TestLabels(t *testing.T) {
	for want, words := range map[string][]string{
		"":                        nil,
		"./backup.sh":             {"./backup.sh"},
		"sh -c a":                 {"sh", "-c", "a\n", "secret"},
		strings.Repeat("ü", 64):   {strings.Repeat("ü", 100)},
		"xy":                      {"x\xff\u202ey"},
		"ann@[2Jhost of somebody": {"ann@\x1b[2Jhost", "of", "somebody"},
	} {
		if got := label(words); got != want {
			t.Errorf("label(%q) = %q, want %q", words, got, want)
		}
	}
}
