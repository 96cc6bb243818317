package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
)

// journal is the path of a file to which commands under a lock append what they do.
type journal string

func newJournal(t testing.TB) journal { return journal(filepath.Join(t.TempDir(), "journal")) }

// entry is one line of a journal.
type entry struct {
	word  string // One of "in", "tick" and "out".
	who   string
	token uint64
	at    time.Time
}

// writerFunc defines the shell function say, which appends a line. Each line is one write, so the
// file preserves the order of the writes. If date is killed together with the command, no line is
// written.
func (j journal) writerFunc(who string) string {
	return fmt.Sprintf(`say() { now=$(date +%%s%%N) && echo "$1 %s ${DMUTEX_TOKEN:-0} $now" >>%s; }`, who, j)
}

// script writes "in", and then "tick" every 20 ms. It writes "out" after the given number of ticks
// or on SIGTERM.
func (j journal) script(who string, ticks int) string {
	return fmt.Sprintf(`%s
trap 'say out; exit 0' TERM
say in
i=0
while [ $i -lt %d ]; do say tick; sleep 0.02; i=$((i+1)); done
say out`, j.writerFunc(who), ticks)
}

// worker returns the arguments that make "dmutex lock" run the script.
func (j journal) worker(who string, ticks int) []string {
	return []string{"--", "sh", "-c", j.script(who, ticks)}
}

func (j journal) read() ([]entry, error) {
	text, err := os.ReadFile(string(j))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	var entries []entry
	for line := range strings.Lines(string(text)) {
		var e entry
		var nanos int64
		if _, err := fmt.Sscanf(line, "%s %s %d %d\n", &e.word, &e.who, &e.token, &nanos); err != nil {
			return nil, fmt.Errorf("journal line %q: %w", line, err)
		}
		e.at = time.Unix(0, nanos)
		entries = append(entries, e)
	}
	return entries, nil
}

// entries returns all lines. Nobody may be writing.
func (j journal) entries(t testing.TB) []entry {
	t.Helper()
	entries, err := j.read()
	if err != nil {
		t.Fatal(err)
	}
	return entries
}

// has reports whether a worker has written more than the given number of lines.
func (j journal) has(who string, more int) bool {
	entries, err := j.read()
	return err == nil && len(by(entries, who)) > more // An error means that a line is incomplete.
}

// by returns the lines of one worker.
func by(entries []entry, who string) []entry {
	var own []entry
	for _, e := range entries {
		if e.who == who {
			own = append(own, e)
		}
	}
	return own
}

// overlaps counts the workers that started before an earlier worker had written its last line. Line
// numbers serve as the clock, because the order of the lines is exact.
func overlaps(entries []entry) int {
	var leases []chaos.Finished
	index := make(map[string]int) // The index of each worker's lease.
	for line, e := range entries {
		if _, seen := index[e.who]; !seen {
			index[e.who] = len(leases)
			leases = append(leases, chaos.Finished{Acquired: time.Duration(line)})
		}
		leases[index[e.who]].Ended = time.Duration(line)
	}
	return len(chaos.Check(leases))
}

// lateWrites counts the lines that a worker wrote after another worker had started. A resource that
// checks fencing tokens refuses the lines whose token is lower than one that it has already seen.
func lateWrites(entries []entry, who string) (refused, accepted int) {
	highest, superseded := uint64(0), false
	for _, e := range entries {
		switch {
		case e.who != who:
			superseded = true
		case e.token < highest:
			refused++
		case superseded:
			accepted++
		}
		highest = max(highest, e.token)
	}
	return refused, accepted
}

func TestOverlapCheckCanFail(t *testing.T) {
	for _, c := range []struct {
		name string
		who  string
		want int
	}{
		{"one after the other", "aaabbbcc", 0},
		{"a line of a while b is in", "aababb", 1},
		{"interleaved", "ababab", 1},
		{"two workers while a is in", "abca", 2},
	} {
		var entries []entry
		for _, w := range c.who {
			entries = append(entries, entry{word: "tick", who: string(w)})
		}
		if got := overlaps(entries); got != c.want {
			t.Errorf("%s: %d overlaps, want %d", c.name, got, c.want)
		}
	}
}

func TestTokenCheckCanFail(t *testing.T) {
	late := func(token uint64) []entry {
		return []entry{{who: "a", token: 5}, {who: "b", token: 6}, {who: "a", token: token}}
	}
	if refused, accepted := lateWrites(late(5), "a"); refused != 1 || accepted != 0 {
		t.Errorf("late write under the old token: refused %d, accepted %d; want 1, 0", refused, accepted)
	}
	if refused, accepted := lateWrites(late(7), "a"); refused != 0 || accepted != 1 {
		t.Errorf("late write under a higher token: refused %d, accepted %d; want 0, 1", refused, accepted)
	}
}

func TestReadJournal(t *testing.T) {
	j := newJournal(t)
	if entries, err := j.read(); err != nil || len(entries) != 0 {
		t.Errorf("no file: %v, %v; want nothing", entries, err)
	}
	if err := os.WriteFile(string(j), []byte("in a 7 1000000000\nout a 7 2000000000\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	entries, err := j.read()
	if err != nil || len(entries) != 2 || entries[0].token != 7 || entries[1].at.Unix() != 2 {
		t.Errorf("entries %v, %v", entries, err)
	}
	if err := os.WriteFile(string(j), []byte("in a seven 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := j.read(); err == nil {
		t.Error("a token that is no number: no error")
	}
}
