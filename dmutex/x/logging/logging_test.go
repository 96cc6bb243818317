package logging

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/sirupsen/logrus/hooks/test"
)

func TestNextLineReportsHowManyLinesWereDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const excess = 7
		to, lines := test.NewNullLogger()
		l := New("a", to, nil)
		defer l.Close()
		log := func() { l.Log(time.Now(), logrus.InfoLevel, "text", logrus.Fields{}) }

		l.queue.Put(func() { time.Sleep(time.Second) }) // The destination blocks.
		synctest.Wait()
		for range queueSize + excess {
			log()
		}
		time.Sleep(2 * time.Second)
		for _, want := range []any{excess, nil} {
			log()
			synctest.Wait()
			if got := lines.LastEntry().Data[LinesLostKey]; got != want {
				t.Errorf("the line reports %v dropped lines, want %v", got, want)
			}
		}
	})
}
