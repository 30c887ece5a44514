package run

import (
	"context"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/metrics"
)

// serveEndpoints serves /metrics, /livez, /readyz and the console until stop is called.
func serveEndpoints(ctx context.Context, address string, endpoints http.Handler, log zerolog.Logger) (stop func(), err error) {
	bound, stop, err := httpserve.Start(ctx, address, endpoints, log)
	if err != nil {
		return nil, fmt.Errorf("--admin-addr: %w", err)
	}
	log.Info().Stringer("address", bound).Msg("admin_listening")
	return stop, nil
}

func newEndpoints(worker *outbox.Worker, m *metrics.Metrics, console http.Handler) http.Handler {
	registry := prometheus.NewRegistry()
	build := prometheus.GaugeOpts{
		Name:        "outbox_build_info",
		Help:        "1; its label has the version.",
		ConstLabels: prometheus.Labels{"version": release.Version},
	}
	registry.MustRegister(m, prometheus.NewGaugeFunc(build, func() float64 { return 1 }), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.Handle("GET /livez", worker.LiveHandler())
	mux.Handle("GET /readyz", worker.ReadyHandler())
	mux.Handle("/", console)
	return mux
}
