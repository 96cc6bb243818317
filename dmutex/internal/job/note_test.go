package job

import (
	"strings"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/status"
	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/wallclock"
)

func noNote() (Note, error) { return Note{}, nil }

func unpausedAt(now time.Time) Cluster { return Cluster{Clocks: wallclock.At(now), ReadNote: noNote} }

func (d *Decision) decideUnpaused(stored status.Value) (wire.BeginResponse, *status.Value, error) {
	d.cluster.ReadNote = noNote
	return d.decide(stored)
}

func TestEachNameHasANoteThatFits(t *testing.T) {
	now, owners := march(t, "4 03:00"), make(map[string]string)
	for _, letter := range []string{"x", `"`, "<", "é", "😀"} {
		for size := 190; size <= proxy.MaxNameBytes; size++ {
			name := strings.Repeat("y", size%len(letter)) + strings.Repeat(letter, size/len(letter))
			note := Note{Miss: Miss{Run: newStoredRun(strings.Repeat(`"`, 200), 0, now, now), After: now.UnixMilli(), Expires: now.UnixMilli()}}
			note.Miss.Run.Detail = strings.Repeat(`"`, maxDetailBytes)
			note.Pause(&status.Job{Period: "daily UTC"}, now, time.Hour)
			lock, value := NoteLock(name), note.Encode(name, now)
			if err := proxy.CheckName("lock", lock, 1, proxy.MaxNameBytes); err != nil || len(value.Data) > proxy.MaxValueBytes {
				t.Fatalf("%q has a note of %d bytes: %v", name, len(value.Data), err)
			}
			if got := DecodeNote(lock, value.Data).Name; got != name || owners[lock] != "" {
				t.Fatalf("the note of %q names %q, and also belongs to %q", name, got, owners[lock])
			}
			owners[lock] = name
		}
	}
}

func TestNoteLockIsPinned(t *testing.T) {
	long := strings.Repeat("x", 200)
	for name, want := range map[string]string{"a": "\uFDD0a", long: "\uFDD0" + long, long + "y": "\uFDD0" + long + "eFLO0vz847mmLH6s4HOlX8lUTkaSWlJn"} {
		if got := NoteLock(name); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
