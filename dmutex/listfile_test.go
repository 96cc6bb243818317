package dmutex

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/treequorum/dmutex/node"
)

// wantFile checks the lists in a node's file: "abcd abc".
func (s *site) wantFile(name, want string) {
	s.t.Helper()
	f, err := (&Config{Name: name, StateDir: filepath.Dir(s.file(name))}).readListFile()
	var lists []string
	for _, l := range f.Lists {
		lists = append(lists, strings.Join(l, ""))
	}
	if got := strings.Join(lists, " "); got != want || err != nil {
		s.t.Errorf("the file of %s has %q, %v, want %q", name, got, err, want)
	}
}

// block keeps a node from writing its file, also when it runs as root.
func (s *site) block(name string) {
	s.t.Helper()
	if err := os.MkdirAll(s.file(name)+".next", 0o700); err != nil {
		s.t.Fatal(err)
	}
}

func TestListFileIsAheadOfMessagesAndShrinks(t *testing.T) {
	for _, how := range []string{"set", "run"} {
		atSite(t, "run abc abc, wait, run d abcd, wait", func(t *testing.T, s *site) {
			s.wantFile("d", "abcd") // not what it took up
			var named atomic.Bool
			s.tap.set(func(m *node.Message) bool {
				if m.From == "a" && m.Lists != nil && len(m.Lists.Names[0]) == 4 && !named.Swap(true) {
					s.wantFile("a", "abcd abc")
				}
				return false
			}, nil)
			s.do(how + " a abcd, set bc abcd, wait")
			s.wantFile("a", "abcd")
			if !named.Load() {
				t.Errorf("%s: want that a names the new list", how)
			}
		})
	}
}

// Cut off from a and b, only its file tells c that these may hold by the old list.
func TestListFileKeepsTheOldListInForce(t *testing.T) {
	atSite(t, "run abc abc, wait, cut ab, run cde abcde, wait", func(t *testing.T, s *site) {
		if _, err := s.hosts.Node("d").Mutex("l").TryLock(t.Context()); !errors.Is(err, ErrNoQuorum) {
			t.Errorf("got %v, want ErrNoQuorum", err)
		}
	})
}

func TestListFileKeepsFromStarting(t *testing.T) {
	for text, want := range map[string]string{
		``:                                 "is damaged",
		`{"name":"a","lists":[["a",`:       "is damaged",
		`{"name":"a"}`:                     "is damaged",
		`{"name":"a","lists":[["b","a"]]}`: "is damaged",
		`{"name":"a","lists":[["a"]],"quarantine_ns":9000000000000000000}`:  "is damaged",
		`{"name":"a","lists":[["a"]],"quarantine_ns":3300000000,"later":1}`: "cannot write the list file",
		`{"name":"a","lists":[["a","b"]],"quarantine_ns":1100000000}`:       "cannot write the list file",
	} {
		atSite(t, "", func(t *testing.T, s *site) {
			s.block("a")
			if err := os.WriteFile(s.file("a"), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := s.tryStart("a", func(c *Config) { c.Peers, c.StateDir = peersOf("ab"), filepath.Dir(s.file("a")) })
			if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), s.file("a")) {
				t.Errorf("%s: got %v, want %q and the path", text, err, want)
			}
		})
	}
}

func TestListFileThatCannotBeWrittenStopsNoLock(t *testing.T) {
	atSite(t, "run abc abc, wait, set ab ab", func(t *testing.T, s *site) {
		s.block("a")
		s.do("run a ab, wait") // a restart with the same peers writes nothing
		mustUnlock(t, mustLock(t, s.hosts.Node("a").Mutex("l")))
		if got := strings.Count(s.log.String(), "the list file is out of date"); got != 1 {
			t.Errorf("%d warnings, want 1", got)
		}
		_ = os.Remove(s.file("a") + ".next")
		s.do("wait")
		s.wantFile("a", "ab")
	})
}

// The longer time outlasts a restart within it, and is forgotten after it.
func TestListFileKeepsALongerFormerTTL(t *testing.T) {
	atSite(t, "run a a, wait", func(t *testing.T, s *site) {
		for i, ttl := range []time.Duration{lanTTL, lanTTL, time.Second} {
			s.hosts.Kill("a")
			n := s.start("a", func(c *Config) {
				c.Peers, c.StateDir, c.LeaseTTL = peersOf("a"), filepath.Dir(s.file("a")), time.Second
			})
			if got, want := time.Duration(statusOf(n).QuarantineLeft), ttl*11/10; got != want {
				t.Errorf("start %d waits for %v, want %v", i+1, got, want)
			}
			time.Sleep(time.Duration(i+1) * lanTTL * 2 / 3)
		}
	})
}
