package main

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
	"github.com/treequorum/dmutex/node/lab/testsize"
	"github.com/treequorum/dmutex/transport/lab/freeport"
)

func TestDecisionsAndVotesAreLoggedAndExported(t *testing.T) {
	testsize.SkipUnlessFull(t)
	cluster := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1})
	var output strings.Builder
	st := newSite(nil, cluster.Node(cluster.Names()[0]), slog.New(slog.NewTextHandler(&output, nil)))
	s, at := testService("www", server(1)), freeport.Addrs(t, 1)[0]
	must(t, st.metrics.serve(at, st.node))
	wantError(t, st.metrics.serve(at, st.node), "metrics: listen")
	st.metrics.setVotes([]*service{s}, votes{votePrefix(up, s, server(1)): {"a"}})
	st.metrics.setVotes([]*service{s}, votes{votePrefix(down, s, server(1)): {"a", "b"}})
	st.recordDecision(s, "removed")
	st.recordDecision(s, "kept")
	response, err := http.Get("http://" + at + "/metrics")
	must(t, err)
	defer response.Body.Close()
	io.Copy(&output, response.Body)
	for _, want := range []string{
		"level=INFO msg=removed", "level=WARN msg=kept",
		`dmutex_failover_votes{address="192.0.2.1",service="www",vote="down"} 2`,
		`dmutex_failover_votes{address="192.0.2.1",service="www",vote="up"} 0`,
		`dmutex_failover_decisions_total{decision="removed",service="www"} 1`,
		"dmutex_acquisitions_total",
	} {
		if !strings.Contains(output.String(), want) {
			t.Errorf("no %s in:\n%s", want, &output)
		}
	}
}
