package dmutex

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/treequorum/dmutex/dmutex/internal/testutil"
)

var updateChanges = flag.Bool("update-changes", false, "write what nodes say into testdata/changes")

// site is a world whose nodes have a letter for a name, a directory each, and one log.
type site struct {
	*world
	dir string
	log testutil.Log
}

// atSite runs a test in virtual time, after these steps.
func atSite(t *testing.T, steps string, test func(*testing.T, *site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{world: newWorld(t, 0), dir: t.TempDir()}
		defer s.close()
		s.do(steps)
		test(t, s)
	})
}

func peersOf(letters string) (peers []Peer) {
	for name := range strings.SplitSeq(letters, "") {
		peers = append(peers, Peer{name, name + ":1"})
	}
	return peers
}

func (s *site) file(name string) string { return filepath.Join(s.dir, name, ListFile) }

// do takes steps such as "run de abcde, set abc abcde, wait": what, on which nodes, with which list.
func (s *site) do(steps string) {
	s.t.Helper()
	for step := range strings.SplitSeq(steps, ", ") {
		if step == "wait" {
			time.Sleep(4 * lanTTL)
		}
		words := append(strings.Fields(step), "", "")
		for name := range strings.SplitSeq(words[1], "") {
			if err := s.step(words[0], name, peersOf(words[2])); err != nil {
				s.t.Fatalf("%s: %v", step, err)
			}
		}
	}
	time.Sleep(lanTTL / 2) // all have heard of it, and no list has ended yet
}

func (s *site) step(what, name string, peers []Peer) error {
	switch what {
	case "run", "client": // or restart
		s.stop(name)
		log := logrus.New()
		log.SetOutput(&s.log)
		s.start(name, func(c *Config) {
			c.Peers, c.Client, c.StateDir, c.Logger = peers, what == "client", filepath.Dir(s.file(name)), log
		})
	case "set":
		return s.hosts.Node(name).SetPeers(peers)
	case "stop":
		s.stop(name)
	case "wipe":
		s.stop(name)
		return os.Remove(s.file(name))
	case "cut", "mend":
		s.net.SetOffline(name, what == "cut")
	default:
		return fmt.Errorf("no step is called %q", what)
	}
	return nil
}

func (s *site) stop(name string) {
	if n := s.hosts.Node(name); n != nil {
		_ = n.Close(s.t.Context())
	}
}

// words returns what the nodes say, unless it is nothing, and which have logged a warning since the last call.
func (s *site) words() string {
	by := make(map[string]string)
	log := s.log.Take()
	for _, name := range slices.Sorted(maps.Keys(s.hosts.Running())) {
		lists := s.hosts.Node(name).Status().Lists
		by["say: "+lists.Summary] += name
		by["advise: "+lists.Advice] += name
		if !statusOf(s.hosts.Node(name)).HasQuorum {
			by["get no locks"] += name
		}
		if slices.ContainsFunc(log, func(l string) bool { return !strings.HasPrefix(l, "info") && strings.Contains(l, "node="+name) }) {
			by["warn"] += name
		}
	}
	var all strings.Builder
	for _, text := range slices.Backward(slices.Sorted(maps.Keys(by))) {
		if !strings.HasSuffix(text, ": ") {
			fmt.Fprintf(&all, "%9s %s\n", by[text], text)
		}
	}
	return all.String()
}

// Each file has steps, and under each what the nodes say then. Operators act on it: read what -update-changes writes.
func TestWordsOfAChange(t *testing.T) {
	files, _ := filepath.Glob("testdata/changes/*.txt")
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var got strings.Builder
			atSite(t, "", func(_ *testing.T, s *site) {
				for line := range strings.Lines(string(want)) {
					if steps, ok := strings.CutPrefix(line, "> "); ok {
						s.do(strings.TrimSpace(steps))
						got.WriteString(line + s.words())
					}
				}
			})
			if *updateChanges {
				want = []byte(got.String())
				err = os.WriteFile(file, want, 0o600)
			}
			if err != nil || got.String() != string(want) {
				t.Errorf("got %v\n%s\nwant\n%s", err, &got, want)
			}
		})
	}
}
