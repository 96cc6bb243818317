package main

import (
	"testing"
	"time"
)

func TestTableShowsMedians(t *testing.T) {
	var tab table
	for _, v := range []float64{9, 1, 2} {
		tab.add("b", 0, figure{"rate", v * 617000, showRate}, figure{"time", v, showTime})
		tab.add("a", 0, figure{"rate", v * 2.83, showRate}, figure{"time", v * 17e-6, showTime})
		tab.add("a", 20*time.Millisecond, figure{"rate", v * 4.99, showRate}, figure{"only a", v, showRate})
		tab.add("b", 20*time.Millisecond, figure{"rate", v * 244, showRate})
	}
	const want = `| without delay | a | b |
| --- | --: | --: |
| rate | 5.7/s | 1,200,000/s |
| time | 0.034 ms | 2.0 s |
| **with a round trip of 20 ms** |  |  |
| rate | 10/s | 490/s |
| only a | 2.0/s |  |
`
	if got := tab.markdown([]system{{title: "a"}, {title: "b"}}); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
