package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/metrics"
)

const (
	// requestTimeout bounds the reading of a request.
	requestTimeout = 5 * time.Second
	// endpointsGrace is how long requests may go on after the worker has ended.
	endpointsGrace = time.Second
)

// parseAdminAddress reads --admin-addr. Without a host it returns the loopback address, so that
// nobody opens the port to others by accident.
func parseAdminAddress(s string) (string, error) {
	if s == "" {
		return "", nil
	}
	host, port, err := net.SplitHostPort(s)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	if err != nil || port == "" {
		return "", fmt.Errorf("%s is not an address, such as :9090 (this machine only) or 0.0.0.0:9090", quoteValue(s))
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// serveEndpoints serves /metrics, /livez, /readyz and the console until stop is called.
func serveEndpoints(ctx context.Context, address string, endpoints http.Handler, log zerolog.Logger) (stop func(), err error) {
	bound, stop, err := serve(ctx, address, endpoints, log)
	if err != nil {
		return nil, fmt.Errorf("--admin-addr: %w", err)
	}
	log.Info().Stringer("address", bound).Msg("admin_listening")
	return stop, nil
}

func handleEndpoints(worker *outbox.Worker, m *metrics.Metrics, console http.Handler) http.Handler {
	registry := prometheus.NewRegistry()
	build := prometheus.GaugeOpts{Name: "outbox_build_info", Help: "1; its label has the version.", ConstLabels: prometheus.Labels{"version": buildVersion()}}
	registry.MustRegister(m, prometheus.NewGaugeFunc(build, func() float64 { return 1 }), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.Handle("GET /livez", worker.LiveHandler())
	mux.Handle("GET /readyz", worker.ReadyHandler())
	mux.Handle("/", console)
	return mux
}
