package server

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNodeCountsAsHungOnlyAfterALongSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p liveness
		hang := make(chan struct{}, 1) // The probe blocks while the channel is full.
		hang <- struct{}{}
		go p.run(t.Context(), func() error {
			hang <- struct{}{}
			<-hang
			return nil
		})
		time.Sleep(time.Hour)
		if !p.hangs() {
			t.Error("an hour without an answer: want that it hangs")
		}
		<-hang
		time.Sleep(2 * probeInterval)
		if p.hangs() {
			t.Error("it answers again: want that it does not hang")
		}
		hang <- struct{}{}
		time.Sleep(hangTime - 2*probeInterval)
		if p.hangs() {
			t.Errorf("no answer for %v: want patience", hangTime-2*probeInterval)
		}
		time.Sleep(4 * probeInterval)
		if !p.hangs() {
			t.Errorf("no answer for %v: want that it hangs", hangTime+2*probeInterval)
		}
		<-hang
	})
}
