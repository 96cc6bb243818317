package agent

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/metrics"
)

// maxScrapes is the number of scrapes that are served at the same time.
const maxScrapes = 4

// metricsHandler serves the metrics of the node, the Go runtime and the process.
func metricsHandler(node *dmutex.Node) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.NewCollector(node), collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes})
}
