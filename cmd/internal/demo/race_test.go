package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/chaos"
	historytest "github.com/treequorum/dmutex/dmutex/dmutextest/history"
	"github.com/treequorum/dmutex/dmutex/status"
)

// play runs a demo of three nodes in virtual time, and returns what it printed.
func play(ctx context.Context, t *testing.T, cfg Config, prepare func(*memory)) (*Result, string, error) {
	t.Helper()
	var out bytes.Buffer
	cfg.Nodes, cfg.Stdout = 3, &out
	if cfg.For == 0 {
		cfg.For = 9 * time.Second
	}
	m := newMemory(t)
	if prepare != nil {
		prepare(m)
	}
	result, err := newRace(&cfg, m).run(ctx)
	return result, out.String(), err
}

func TestRacePasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, out, err := play(t.Context(), t, Config{Seed: 3}, nil)
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		if err := r.Err(); err != nil {
			t.Errorf("the verdict is %v, want none\n%s", err, out)
		}
		if r.Seconds < 8.9 || r.Seconds > 9.1 {
			t.Errorf("it says it took %v s, want 9", r.Seconds)
		}
		if r.Acquisitions < 200 || r.Handovers < 50 || !strings.Contains(out, "its root is "+r.Killed+":") || r.Restarted != r.Killed {
			t.Errorf("want at least 200 acquisitions, 50 hand-overs, and the root killed and restarted, got %+v", r)
		}
		if r.MessagesPerLock < 2 || r.MessagesPerLock > 8 || r.KeepalivesPerS <= 0 {
			t.Errorf("%v messages a lock, %v keep-alives a second; want about 4, and some", r.MessagesPerLock, r.KeepalivesPerS)
		}
		if total := r.PerNode["n01"] + r.PerNode["n02"] + r.PerNode["n03"]; total != r.Acquisitions {
			t.Errorf("the nodes have %v acquisitions, want %d together", r.PerNode, r.Acquisitions)
		}
		for _, want := range []string{
			"quarantine for 1.1s", "  3.0s  SIGKILL to " + r.Killed, "first to have the lock after the kill",
			"  6.0s  restarted " + r.Killed, r.Killed + " has the lock again", "  9.0s  time is over", "overlaps          0", "PASS",
		} {
			if !strings.Contains(out, want) {
				t.Errorf("the text lacks %q:\n%s", want, out)
			}
		}
		if lines := strings.Count(out, "\n"); lines > 40 {
			t.Errorf("%d lines for 9 s, want at most 40", lines)
		}
	})
}

// Who is let in without the lock waits for nobody: what is left is the pauses.
func TestRaceSeedDecidesPauses(t *testing.T) {
	run := func(seed uint64) (shares map[string]int) {
		synctest.Test(t, func(t *testing.T) {
			r, _, err := play(t.Context(), t, Config{Seed: seed, Break: true}, nil)
			if err != nil {
				t.Fatal(err)
			}
			shares = r.PerNode
		})
		return shares
	}
	if one := run(1); !maps.Equal(one, run(1)) || maps.Equal(one, run(2)) {
		t.Error("want the same pauses with the same seed, and others with another")
	}
}

func TestRaceJSONOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, out, err := play(t.Context(), t, Config{JSON: true, Seed: 5}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var got Result
		if err := json.Unmarshal([]byte(out), &got); err != nil || strings.Count(out, "\n") != 1 {
			t.Fatalf("%v; want one object on one line:\n%s", err, out)
		}
		if got.Acquisitions != r.Acquisitions || got.Seed != 5 || !got.OK {
			t.Errorf("printed %s, but the result is %+v", out, r)
		}
	})
}

func TestRaceStarvedNodeFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, err := play(t.Context(), t, Config{}, func(m *memory) {
			root, _, _ := m.Tree(lockName)
			m.starves = func(node string, lives int) bool { return lives > 3 && node == root }
		})
		if err != nil {
			t.Fatal(err)
		}
		if r.OK || len(r.Failures) != 1 || !strings.Contains(r.Failures[0], r.Restarted+" runs") {
			t.Errorf("the restarted node never had the lock: want this one failure, got %v", r.Failures)
		}
	})
}

func TestRaceEndsWithAnError(t *testing.T) {
	boom := errors.New("boom")
	for name, tc := range map[string]struct {
		prepare func(*memory)
		want    string
	}{
		"nobody gets the lock": {func(m *memory) { m.starves = func(string, int) bool { return true } }, "nobody had the lock within 20s"},
		"no start":             {func(m *memory) { m.startErr = func(int) error { return boom } }, "boom"},
		"no restart": {func(m *memory) {
			m.startErr = func(lives int) error {
				if lives > 3 {
					return boom
				}
				return nil
			}
		}, "boom"},
		"one fails": {func(m *memory) {
			m.lockErr = func(node string) error {
				if node == "n01" && m.Now() > time.Hour+5*time.Second {
					return boom
				}
				return nil
			}
		}, "no lock at n01: boom"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if r, out, err := play(t.Context(), t, Config{}, tc.prepare); err == nil || !strings.Contains(err.Error(), tc.want) {
					t.Errorf("the error is %v, want it to say %q; result %+v\n%s", err, tc.want, r, out)
				}
			})
		})
	}
}

func TestRaceInterrupted(t *testing.T) {
	for _, after := range []time.Duration{time.Nanosecond, 2 * time.Second, 5 * time.Second, 8 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var begun time.Time
			ctx, cancel := context.WithCancel(t.Context())
			_, _, err := play(ctx, t, Config{}, func(m *memory) {
				m.startErr = func(lives int) error {
					if lives == 3 {
						begun = time.Now()
						time.AfterFunc(after, cancel)
					}
					return nil
				}
			})
			if !errors.Is(err, ErrInterrupted) {
				t.Errorf("after %v: the error is %v, want ErrInterrupted", after, err)
			}
			if took := time.Since(begun); took > after+100*time.Millisecond {
				t.Errorf("interrupted after %v, over after %v", after, took)
			}
		})
	}
}

// The history of a demo is that of one lock. It is not when the lock is left out, or when
// tokens do not rise; the judge sees both as well.
func TestRaceHistory(t *testing.T) {
	for name, tc := range map[string]struct {
		without bool
		token   func(uint64) uint64
		says    string
	}{
		"sound":        {},
		"no lock":      {without: true, says: "overlaps"},
		"equal tokens": {token: func(uint64) uint64 { return 5 }, says: "fencing tokens were not above"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var file bytes.Buffer
				r, out, err := play(t.Context(), t, Config{Seed: 3, History: &file, Break: tc.without}, func(m *memory) { m.token = tc.token })
				if err != nil {
					t.Fatalf("%v\n%s", err, out)
				}
				if sound := tc.says == ""; r.OK != sound || errors.Is(r.Err(), ErrVerdict) == sound || len(r.Failures) > 1 ||
					strings.Contains(out, "PASS") != sound || strings.Contains(out, "\nFAIL: ") == sound || !strings.Contains(out, tc.says) {
					t.Errorf("want a failure for %q only, got %+v\n%s", tc.says, r, out)
				}
				ops, err := historytest.Read(&file)
				if err != nil || len(ops) != 2*r.Acquisitions {
					t.Errorf("%d operations, want two of each of %d holds; %v", len(ops), r.Acquisitions, err)
				}
				err = historytest.Check(ops, time.Minute)
				if tc.says != "" && !errors.Is(err, historytest.ErrViolated) || tc.says == "" && err != nil {
					t.Errorf("the check of the history says %v", err)
				}
			})
		})
	}
}

// desk is a race whose holds and clock the test moves.
type desk struct {
	cluster

	now time.Duration
}

func (d *desk) Now() time.Duration { return d.now }
func (d *desk) Kill(string) error  { return nil }
func (d *desk) Nodes() []string    { return []string{"n1", "n2", "n3"} }
func (d *desk) Status(context.Context, string) (status.Node, error) {
	return status.Node{Counters: status.Counters{LockMessages: 12, KeepAlives: 50}}, nil
}

func newDesk(history io.Writer) (*desk, *race) {
	d := &desk{}
	r := newRace(&Config{Nodes: 3, Stdout: io.Discard, History: history, Seed: 42}, d)
	r.root = "n2"
	for i, node := range []string{"n1", "n2", "n3", "n2"} {
		r.contenders = append(r.contenders, &contender{race: r, node: node, number: i, stop: func() {}})
	}
	return d, r
}

// enter has a contender called, inside since had, for up to a second.
func (d *desk) enter(t *testing.T, r *race, number int, call, had time.Duration) {
	t.Helper()
	c := r.contenders[number]
	c.seq++
	d.now = had
	if err := c.enter(chaos.Hold{Process: number, Seq: c.seq, Call: call, Had: had, Deadline: had + 1000}); err != nil {
		t.Fatal(err)
	}
}

// leave has it leave at a time, and unlock at once.
func (d *desk) leave(t *testing.T, r *race, number int, at time.Duration) {
	t.Helper()
	d.now = at
	c := r.contenders[number]
	over, err := c.leave(noLock(0), 0)
	if err != nil {
		t.Fatal(err)
	}
	c.record(&over, 0, at+1)
}

func TestRaceCountsHandovers(t *testing.T) {
	d, r := newDesk(nil)
	d.enter(t, r, 0, 1, 10)
	d.leave(t, r, 0, 20)
	d.enter(t, r, 2, 15, 23) // 3: it waited
	d.leave(t, r, 2, 30)
	d.enter(t, r, 0, 31, 40) // called when the lock was free
	d.leave(t, r, 0, 50)
	d.enter(t, r, 0, 45, 52) // the same one
	d.leave(t, r, 0, 60)
	d.enter(t, r, 1, 41, 65) // 5
	if err := r.kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.enter(t, r, 2, 43, 130) // from the dead
	d.leave(t, r, 2, 2000)
	d.enter(t, r, 0, 44, 2010) // from the late
	if want := []time.Duration{3, 5}; !slices.Equal(r.handovers, want) {
		t.Errorf("hand-overs took %v, want %v", r.handovers, want)
	}
	if want := []time.Duration{9, 8, 9, 7, 24, 87, 1966}; !slices.Equal(r.waits, want) {
		t.Errorf("acquiring took %v, want %v", r.waits, want)
	}
}

// An unlock that nobody saw has no return. The dead are taken out by the judge, and say
// nothing more.
func TestHistoryOfEachEnding(t *testing.T) {
	var file bytes.Buffer
	d, r := newDesk(&file)
	d.enter(t, r, 0, 5, 10)
	d.leave(t, r, 0, 20)
	d.enter(t, r, 1, 6, 30)
	d.now = 40
	if err := r.kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.leave(t, r, 1, 50)
	d.enter(t, r, 1, 51, 52)
	d.enter(t, r, 2, 7, 60)
	d.leave(t, r, 2, 5000)
	if c := r.judge.Counts(); c.Overlaps != 0 || c.Acquisitions != 3 {
		t.Errorf("the judge counts %+v, want 3 holds apart", c)
	}
	if err := r.history.Flush(); err != nil {
		t.Fatal(err)
	}
	ops, err := historytest.Read(&file)
	if err != nil {
		t.Fatal(err)
	}
	op := func(client int, kind historytest.Kind, call, back int64) historytest.Op {
		return historytest.Op{Node: r.Nodes()[client], Client: client, Kind: kind, Lock: lockName, Hold: 1, Call: call, Return: back}
	}
	if want := []historytest.Op{
		op(0, "lock", 5, 10), op(0, "unlock", 20, 21), op(1, "lock", 6, 30), op(1, "unlock", 40, 0), op(2, "lock", 7, 60), op(2, "unlock", 1060, 0),
	}; !slices.Equal(ops, want) {
		t.Errorf("the history is\n%+v, want\n%+v", ops, want)
	}
}

func TestConfigValidate(t *testing.T) {
	for _, tc := range []struct {
		cfg Config
		ok  bool
	}{
		{Config{Nodes: 3, For: 6 * time.Second}, true},
		{Config{Nodes: MaxNodes, For: MaxFor}, true},
		{Config{Nodes: 2, For: 20 * time.Second}, false},
		{Config{Nodes: MaxNodes + 1, For: 20 * time.Second}, false},
		{Config{Nodes: 7, For: 5999 * time.Millisecond}, false},
		{Config{Nodes: 7, For: MaxFor + 1}, false},
		{Config{}, false},
	} {
		err := tc.cfg.Validate()
		if (err == nil) != tc.ok || (err != nil && !errors.Is(err, ErrUsage)) {
			t.Errorf("%d nodes for %v: %v, want valid %v", tc.cfg.Nodes, tc.cfg.For, err, tc.ok)
		}
	}
}
