package gossip

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metrics "github.com/armon/go-metrics"
)

// A program that runs its own memberlist has series with the same names in the same global sink.
func TestSeriesOfMemberlistAreLabeled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sink := metrics.NewInmemSink(24*time.Hour, 24*time.Hour)
		setGlobalSink(t, sink)
		defer setGlobalSink(t, &metrics.BlackholeSink{})
		net := startAll(t, "a", "b", "c")
		for _, name := range []string{"c", "b", "a"} {
			net.members[name].Close()
			time.Sleep(spreadTime)
		}
		interval := sink.Data()[0]
		series := slices.Collect(maps.Keys(interval.Gauges))
		series = slices.AppendSeq(series, maps.Keys(interval.Counters))
		series = slices.AppendSeq(series, maps.Keys(interval.Samples))
		if len(series) < 10 {
			t.Errorf("the sink has only the series %q", series)
		}
		for _, name := range series {
			if !strings.Contains(name, ";embedded_in=dmutex") {
				t.Errorf("the series %s lacks the label", name)
			}
		}
	})
}

func setGlobalSink(t *testing.T, sink metrics.MetricSink) {
	t.Helper()
	if _, err := metrics.NewGlobal(&metrics.Config{FilterDefault: true, TimerGranularity: time.Millisecond}, sink); err != nil {
		t.Error(err)
	}
}
