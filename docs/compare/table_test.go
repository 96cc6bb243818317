package main

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTableShowsMedians(t *testing.T) {
	var tab table
	for _, v := range []float64{9, 1, 2} {
		tab.add(localhost, titleEtcd, figure{"rate", v * 617000, showRate}, figure{"time", v, showTime})
		tab.add(localhost, titleDmutex, figure{"rate", v * 2.83, showRate}, figure{"time", v * 17e-6, showTime})
		tab.add(fiveSites, titleDmutex, figure{"rate", v * 4.99, showRate}, figure{"time", v * 0.0537, showMilliseconds})
		tab.add(fiveSites, titleRedsync, figure{"rate", v * 244, showRate})
	}
	const want = `| localhost | dmutex | etcd |
|---|--:|--:|
| rate | 5.7/s | 1,200,000/s |
| time | 0.034 ms | 2.0 s |

| five sites | dmutex | redsync |
|---|--:|--:|
| rate | 10/s | 490/s |
| time | 107 ms |  |

`
	if got := tab.markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestBarsAreProportional(t *testing.T) {
	var tab table
	for _, setting := range []string{threeSites, fiveSites} {
		for _, label := range []string{labelAcquire, labelPair, labelHandoff, labelCommand} {
			tab.add(setting, titleDmutex, figure{label, 0.1, showMilliseconds})
			tab.add(setting, titleEtcd, figure{label, 0.5, showMilliseconds})
		}
	}
	var svg struct {
		Bars []struct {
			Width float64 `xml:"width,attr"`
		} `xml:"g>rect"`
	}
	if err := xml.Unmarshal([]byte(chart(&tab)), &svg); err != nil {
		t.Fatal(err)
	}
	if bars := svg.Bars; len(bars) != 16 || bars[0].Width != longestBar/5 || bars[1].Width != longestBar {
		t.Errorf("got the bars %v, want 8 pairs in the ratio 1 to 5", bars)
	}
}

func TestUpdateReplacesOnlyTheResults(t *testing.T) {
	path := filepath.Join(t.TempDir(), "README.md")
	for before, want := range map[string]string{
		"a\n" + beginResults + "old\n" + endResults + "b\n": "a\n" + beginResults + "\nnew\n\n" + endResults + "b\n",
		"a\n" + beginResults + "b\n":                        "a\n" + beginResults + "b\n",
	} {
		os.WriteFile(path, []byte(before), 0o600)
		err := replaceResults(path, beginResults, "new\n")
		if got, _ := os.ReadFile(path); string(got) != want || (err == nil) != strings.Contains(want, "new") {
			t.Errorf("got %q and the error %v, want %q", got, err, want)
		}
	}
}
