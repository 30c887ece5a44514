package httpserve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

const (
	// requestTimeout bounds the reading of a request.
	requestTimeout = 5 * time.Second
	// shutdownGrace is how long requests in progress may continue when the server stops.
	shutdownGrace = time.Second
)

// Start serves handler in the background until stop is called. bound is the actual listen address.
func Start(
	ctx context.Context,
	address string,
	handler http.Handler,
	log zerolog.Logger,
) (bound net.Addr, stop func(), err error) {
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, nil, err
	}
	server := &http.Server{Handler: handler, ReadTimeout: requestTimeout, IdleTimeout: time.Minute}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error().Err(err).Msg("admin_failed")
		}
	}()
	return listener.Addr(), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			_ = server.Close() // Aborting requests loses no data.
		}
		<-ended
	}, nil
}

// ParseAddress validates a listen address. A missing host means loopback, so that a port is never
// exposed by accident. An empty string is returned unchanged.
func ParseAddress(s string) (string, error) {
	if s == "" {
		return "", nil
	}
	host, port, err := net.SplitHostPort(s)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	if err != nil || port == "" {
		return "", fmt.Errorf("%s is not an address, such as :9090 (this machine only) or 0.0.0.0:9090", cli.Quote(s))
	}
	return net.JoinHostPort(cmp.Or(host, "127.0.0.1"), port), nil
}

// IsLoopback reports whether only this machine can reach an address.
func IsLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
	}
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}
