package api

import (
	"testing"
	"testing/synctest"
	"time"
)

// A node that does not answer for a moment is not to be restarted, one that hangs is, and one
// that answers after all is well.
func TestPulse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p liveness
		hang := make(chan struct{}, 1) // while something is in it the node does not answer
		hang <- struct{}{}
		go p.take(t.Context(), func() error {
			hang <- struct{}{}
			<-hang
			return nil
		})
		time.Sleep(time.Hour)
		if !p.hangs() {
			t.Error("an hour without an answer: want that it hangs")
		}
		<-hang
		time.Sleep(2 * beat)
		if p.hangs() {
			t.Error("it answers again: want that it does not hang")
		}
		hang <- struct{}{}
		time.Sleep(hangTime - 2*beat)
		if p.hangs() {
			t.Errorf("no answer for %v: want patience", hangTime-2*beat)
		}
		time.Sleep(4 * beat)
		if !p.hangs() {
			t.Errorf("no answer for %v: want that it hangs", hangTime+2*beat)
		}
		<-hang
	})
}
