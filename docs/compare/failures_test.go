package main

import (
	"context"
	"io"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestEveryHolderMustSurviveTheOutage(t *testing.T) {
	for want, keeps := range map[time.Duration]func(after, length time.Duration) bool{
		0:                     func(_, _ time.Duration) bool { return false },
		localTTL - outageStep: func(_, _ time.Duration) bool { return true },
		// The lease expires one TTL after the renewal that precedes the outage.
		localTTL - renewal: func(after, length time.Duration) bool { return after%renewal+length < localTTL },
		// One loss counts.
		time.Second: func(after, length time.Duration) bool { return after != renewal || length <= time.Second },
	} {
		got, err := longestOutage(t.Context(), localTTL, func(_ context.Context, after, length time.Duration) (bool, error) {
			return keeps(after, length), nil
		})
		if got != want || err != nil {
			t.Errorf("got %v and the error %v, want %v", got, err, want)
		}
	}
}

func TestStalledLinkHoldsBackData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l link
		start := time.Now()
		l.stall(time.Second)
		receiver, to := io.Pipe()
		go l.copy(to, strings.NewReader("abc"))
		if got, _ := io.ReadAll(receiver); string(got) != "abc" || time.Since(start) != time.Second {
			t.Errorf("got %q after %v, want abc after 1s", got, time.Since(start))
		}
	})
}

func TestCPUTimeAgreesWithGetrusage(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	used := func() time.Duration {
		var usage syscall.Rusage
		syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	before := used()
	for before < 200*time.Millisecond {
		before = used()
	}
	got, err := cpuTime([]int{os.Getpid()})
	// Both the user time and the system time are rounded down to 10 ms.
	if after := used(); got < before-20*time.Millisecond || got > after || err != nil {
		t.Errorf("got %v and the error %v, want %v to %v", got, err, before, after)
	}
}
