package async

import (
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
