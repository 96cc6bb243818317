package dmutex

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/treequorum/dmutex/dmutex/internal/statedir"
	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/problem"
)

func TestWritesSurviveWhileTheDirectoriesAreElsewhere(t *testing.T) {
	root := t.TempDir()
	runCluster(t, options{}, func(t *testing.T, cl *cluster) {
		cl.dir = filepath.Join(root, "volumes")
		cl.do("found abc abc, wait")
		cl.set("a", "l", "1")
		if err := os.Rename(cl.dir, cl.dir+".away"); err != nil {
			t.Fatal(err)
		}
		for _, name := range letters("abc") { // The mount points are empty.
			_ = os.MkdirAll(filepath.Join(cl.dir, name), 0o700)
		}
		cl.set("a", "l", "2")
		cl.do("wait")
		cluster, _ := cl.at("a").Inspect(t.Context())
		if cluster.Health != status.HealthWarning || !strings.Contains(fmt.Sprint(cluster.Warnings), "on c, the state directory is unsafe: the state directory is no longer at") {
			t.Errorf("got %s: %s, want a warning about each directory", cluster.Health, cluster.Summary)
		}
		if err := proxy.Of(cl.at("a")).Suspend(); err == nil {
			t.Error("a has left its leases to a process that would not find them")
		}
		for _, name := range letters("abc") {
			if err := os.Remove(filepath.Join(cl.dir, name)); err != nil {
				t.Fatalf("a node has written to the mount point: %v", err)
			}
		}
		if err := unix.Rename(cl.dir+".away", cl.dir); err != nil {
			t.Fatal(err)
		}
		cl.set("a", "l", "3")
		cl.do("wait, run a abc, wait, run b abc, wait, kill c, run c abc, wait")
		cl.wantData("a", "l", "3")
		cl.wantWarning("a", "")
	})
}

func TestDirectoryInMemoryCausesAWarning(t *testing.T) {
	var stat unix.Statfs_t
	if unix.Statfs("/dev/shm", &stat) != nil || stat.Type != unix.TMPFS_MAGIC {
		t.Skip("/dev/shm is not a tmpfs")
	}
	dir, err := os.MkdirTemp("/dev/shm", "dmutex") //nolint:usetesting // The directory must be on that file system.
	if err != nil {
		t.Skip(err)
	}
	defer os.RemoveAll(dir)
	cfg := insecureConfig()
	cfg.LeaseTTL = time.Second
	cfg.Name, cfg.Peers, cfg.StateDir = "a", []Peer{{"a", "127.0.0.1:1"}}, filepath.Join(dir, "new")
	if warnings, err := cfg.Check(t.Context()); err != nil || !strings.Contains(strings.Join(warnings, ""), "is in memory") {
		t.Errorf("got %q and %v, want a warning about the file system", warnings, err)
	}
	runCluster(t, options{}, func(_ *testing.T, cl *cluster) {
		cl.disks["a"] = statedir.NewOS(dir)
		cl.do("found abc abc, wait")
		cl.wantWarning("a", "on a, the state directory is unsafe: the state directory "+dir+" is in memory")
		cl.wantWarning("b", "on a, the state directory is unsafe: the state directory "+dir+" is in memory")
	})
}

// A node must refuse each damaged file that it relies on, or do without it and say so.
func TestFlippedBitInEachFileIsNoticed(t *testing.T) {
	for file, want := range map[string]string{
		statedir.StateFile: "it is damaged", statedir.LogFile: "it is damaged", checkpointFile: "incomplete or damaged",
	} {
		runCluster(t, options{steps: "found abc abc, wait"}, func(t *testing.T, cl *cluster) {
			cl.set("a", "l", "v")
			cl.stop("a")
			intact, err := statedir.Read(cl.disk("a"), file)
			if err != nil {
				t.Fatal(err)
			}
			at := strings.LastIndexAny(string(intact), "0123456789v")
			_ = cl.disk("a").Write(file, int64(at), []byte{intact[at] ^ 1}, true)
			n, err := cl.tryStart("a", cl.settings("run", "a", "abc"))
			if err != nil {
				wantStateDirError(t, err, want)
			} else if got := n.Status().Start; !strings.Contains(got, want) {
				t.Errorf("%s: the node has started with %q, want %q", file, got, want)
			}
		})
	}
}

func TestDroppedBytesAreLogged(t *testing.T) {
	runCluster(t, options{steps: "found a a, wait, kill a"}, func(_ *testing.T, cl *cluster) {
		text, _ := statedir.Read(cl.disk("a"), statedir.LogFile)
		_ = cl.disk("a").Write(statedir.LogFile, int64(len(text)), []byte("partial"), true)
		cl.do("run a a, wait, run a a")
		cl.wantLogged("a", 1, "warning", "dropped an incomplete write of 7 bytes")
		cl.wantLogged("a", 1, "warning", "reason="+problem.StateRepaired)
	})
}

func TestLogWithoutAStateFileIsSetAside(t *testing.T) {
	runCluster(t, options{steps: "found abc abc, wait"}, func(_ *testing.T, cl *cluster) {
		cl.set("a", "l", "v")
		cl.stop("a")
		_ = cl.disk("a").Remove(statedir.StateFile)
		cl.do("run a abc, wait")
		cl.wantLogged("a", 1, "warning", "the previous values were set aside")
	})
}

func TestUnwritableLogIsReportedBeforeAnyWrite(t *testing.T) {
	runCluster(t, options{}, func(_ *testing.T, cl *cluster) {
		disk := breakable(cl.disk("a"))
		cl.disks["a"] = disk
		cl.do("found abc abc, wait")
		disk.fault.Store(new(diskFault(func(op, name string) error {
			if name != statedir.LogFile {
				return nil
			}
			return fails("write", unix.EIO)(op, name)
		})))
		cl.do("wait")
		cl.wantWarning("b", "on a, the state directory is not writable")
	})
}
