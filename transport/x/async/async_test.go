package async

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestFullQueueDropsNewFunctionsAndCloseRunsTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue(2, time.Second)
		q.Put(func() { time.Sleep(time.Second / 2) })
		synctest.Wait()
		var ran []int
		for i := range 5 {
			q.Put(func() { ran = append(ran, i) })
		}
		q.Close()
		if want := []int{0, 1}; !slices.Equal(ran, want) || q.Dropped() != 3 {
			t.Errorf("ran %v and dropped %d, want %v and 3", ran, q.Dropped(), want)
		}
	})
}

func TestNotifierPassesOnTheLatestValueUntilItIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var goroutines sync.WaitGroup
		var got []int
		n := NewNotifier(func(v int) {
			got = append(got, v)
			time.Sleep(time.Second)
		}, &goroutines)
		n.Notify(1)
		synctest.Wait()
		n.Notify(2) // The next value replaces this one.
		n.Notify(3)
		time.Sleep(1500 * time.Millisecond)
		n.Notify(4) // Stop discards this value.
		n.Stop()
		n.Notify(5)
		goroutines.Wait()
		if want := []int{1, 3}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestSleepEndsWithItsDurationOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for _, want := range []struct {
			sleep, elapsed time.Duration
			active         bool
		}{{2 * time.Second, 2 * time.Second, true}, {2 * time.Second, 3 * time.Second, false}, {0, 3 * time.Second, false}} {
			active := Sleep(ctx, want.sleep)
			if elapsed := time.Since(start); active != want.active || elapsed != want.elapsed {
				t.Errorf("Sleep returned %v at %v, want %v at %v", active, elapsed, want.active, want.elapsed)
			}
		}
	})
}
