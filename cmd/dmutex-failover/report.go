package main

import (
	"fmt"
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/metrics"
)

// decided logs one line for a decision, and counts it.
func (a *agent) decided(s *service, decision string, fields ...any) {
	a.metrics.decisions.WithLabelValues(s.Name, decision).Inc()
	if log := a.log.With("service", s.Name); decision == "failed" || decision == "kept" {
		log.Warn(decision, fields...)
	} else {
		log.Info(decision, fields...)
	}
}

type exporter struct {
	votes     *prometheus.GaugeVec
	decisions *prometheus.CounterVec
}

func newExporter() exporter {
	return exporter{
		prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "dmutex_failover_votes", Help: "Sites that vote so."}, []string{"service", "address", "vote"}),
		prometheus.NewCounterVec(prometheus.CounterOpts{Name: "dmutex_failover_decisions_total", Help: "What this site decided."}, []string{"service", "decision"}),
	}
}

func (m exporter) showVotes(services []*service, all votes) {
	for _, s := range services {
		for _, addr := range s.all() {
			for _, v := range []verdict{up, down} {
				m.votes.WithLabelValues(s.Name, addr.String(), string(v)).Set(float64(len(all[ballot(v, s, addr)])))
			}
		}
	}
}

// serve answers at addr, if there is one, for as long as the process lives.
func (m exporter) serve(addr string, node *dmutex.Node) error {
	if addr == "" {
		return nil
	}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(m.votes, m.decisions, metrics.NewCollector(node))
	server := http.Server{Handler: promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), ReadTimeout: patience, WriteTimeout: patience}
	go func() { _ = server.Serve(listener) }()
	return nil
}
