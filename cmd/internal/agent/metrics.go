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

// metricsHandler serves the metrics of the node, the Go runtime and the process. The certificate is
// that of the API, or nil.
func metricsHandler(node *dmutex.Node, cert *apiCertificate) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		metrics.NewCollector(node),
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	if cert != nil {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "dmutex_api_certificate_expiration_timestamp_seconds",
			Help: "Unix time at which the certificate of this agent's API expires.",
		}, func() float64 { return float64(cert.Expires().Unix()) }))
	}
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: maxScrapes})
}
