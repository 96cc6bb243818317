package main

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/treequorum/dmutex/dmutex/dmutextest"
)

func TestLogAndMetrics(t *testing.T) {
	cluster := dmutextest.NewMemory(t, dmutextest.Options{Nodes: 1})
	var said strings.Builder
	a := newAgent(nil, cluster.Node(cluster.Names()[0]), slog.New(slog.NewTextHandler(&said, nil)))
	s, at := named("www", server(1)), freeAddr(t)
	must(t, a.metrics.serve(at, a.node))
	wantError(t, a.metrics.serve(at, a.node), "metrics: listen")
	a.metrics.showVotes([]*service{s}, votes{ballot(up, s, server(1)): {"a"}})
	a.metrics.showVotes([]*service{s}, votes{ballot(down, s, server(1)): {"a", "b"}})
	a.decided(s, "removed")
	a.decided(s, "kept")
	response, err := http.Get("http://" + at + "/metrics")
	must(t, err)
	defer response.Body.Close()
	io.Copy(&said, response.Body)
	for _, want := range []string{
		"level=INFO msg=removed", "level=WARN msg=kept",
		`dmutex_failover_votes{address="192.0.2.1",service="www",vote="down"} 2`,
		`dmutex_failover_votes{address="192.0.2.1",service="www",vote="up"} 0`,
		`dmutex_failover_decisions_total{decision="removed",service="www"} 1`,
		"dmutex_acquisitions_total",
	} {
		if !strings.Contains(said.String(), want) {
			t.Errorf("no %s in:\n%s", want, &said)
		}
	}
}
