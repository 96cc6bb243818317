package main

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/metrics"
	"github.com/treequorum/dmutex/transport/x/sockets"
)

// exporter holds the Prometheus metrics of a site.
type exporter struct {
	votes     *prometheus.GaugeVec
	decisions *prometheus.CounterVec
}

func newExporter() exporter {
	return exporter{
		prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "dmutex_failover_votes",
			Help: "Number of sites that cast this vote for the address.",
		}, []string{"service", "address", "vote"}),
		prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dmutex_failover_decisions_total",
			Help: "Decisions of this site, by kind.",
		}, []string{"service", "decision"}),
	}
}

// setVotes exports how many sites currently consider each address up, and how many consider it
// down.
func (m exporter) setVotes(services []*service, all votes) {
	for _, s := range services {
		for _, addr := range s.all() {
			for _, v := range []verdict{up, down} {
				m.votes.WithLabelValues(s.Name, addr.String(), string(v)).Set(float64(len(all[votePrefix(v, s, addr)])))
			}
		}
	}
}

// serve serves the metrics at addr until the process exits. It does not block, and it does nothing
// if addr is empty.
func (m exporter) serve(addr string, node *dmutex.Node) error {
	if addr == "" {
		return nil
	}
	listener, err := sockets.Listen("tcp", addr)
	if err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(m.votes, m.decisions, metrics.NewCollector(node))
	server := http.Server{
		Handler:      promhttp.HandlerFor(registry, promhttp.HandlerOpts{}),
		ReadTimeout:  opTimeout,
		WriteTimeout: opTimeout,
	}
	go func() { _ = server.Serve(listener) }()
	return nil
}
