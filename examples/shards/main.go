// Shards runs a worker for each of several databases, and serves the metrics of all of them.
// examples/README.md explains how to run it.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/metrics"
	"github.com/outbox/outbox/migrations"
)

// restartDelay is the wait after a worker has failed to start.
const restartDelay = 10 * time.Second

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	shards, err := parseShards(os.Args[1:])
	if err != nil {
		log.Fatal(err)
	}
	if err := run(ctx, shards); err != nil {
		log.Fatal(err)
	}
}

// run delivers the events of all shards until ctx is done, and then waits for running handlers.
func run(ctx context.Context, shards map[string]string) error {
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("ADDR"), "127.0.0.1:2112"))
	if err != nil {
		return err
	}
	log.Printf("serving http://%s/metrics", listener.Addr())

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var workers sync.WaitGroup
	registry := prometheus.NewRegistry()
	for name, databaseURL := range shards {
		// The metrics outlive each worker. A shard that cannot start exports outbox_partitions 0.
		m := metrics.New()
		prometheus.WrapRegistererWith(prometheus.Labels{"shard": name}, registry).MustRegister(m)
		workers.Go(func() { supervise(ctx, name, databaseURL, m.Observer()) })
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", describeShards)
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	defer server.Close()
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err = <-failed:
		stop()
	case <-ctx.Done():
	}
	workers.Wait()
	return err
}

// latestWorkers has the latest worker of each shard, by name.
var latestWorkers sync.Map

// describeShards prints each shard's fault, for whoever follows an alert. It always responds with
// 200, because one shard's outage must not take the other shards offline.
func describeShards(w http.ResponseWriter, _ *http.Request) {
	for name, worker := range latestWorkers.Range {
		fmt.Fprintf(w, "%s: %s\n", name, cmp.Or(worker.(*outbox.Worker).Health().Reason, "ok"))
	}
}

// supervise runs a shard's worker until ctx is done, and replaces a worker that fails to start.
// A worker that has started waits for its database by itself.
func supervise(ctx context.Context, name, databaseURL string, observer outbox.Observer) {
	for {
		err := runWorker(ctx, name, databaseURL, observer)
		if err != nil && !errors.Is(err, context.Canceled) {
			slog.Error("worker failed", "shard", name, "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(restartDelay):
		}
	}
}

func runWorker(ctx context.Context, name, databaseURL string, observer outbox.Observer) error {
	logger := slog.With("shard", name)
	worker, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: databaseURL,
		Group:       "billing",
		Observer:    observer,
		Log:         outbox.SlogLogger(logger.Handler()),
	})
	if err != nil {
		return err
	}
	latestWorkers.Store(name, worker)
	err = worker.Subscribe("InvoicePaid", "receipts", outbox.HandlerFunc(
		func(_ context.Context, e *outbox.Event) error {
			fmt.Printf("%s: event %d, public id %s\n", name, e.ID, e.PublicID)
			return nil
		}))
	if err != nil {
		return err
	}
	// Each shard migrates by itself, so one that is down delays no other. Apply only reads a schema
	// that is up to date. Remove the call if your deploy migrates.
	migrateCtx := migrations.WithWarnings(ctx, func(warning string) { logger.Warn(warning) })
	if err := migrations.Apply(migrateCtx, databaseURL); err != nil {
		return err
	}
	return worker.Run(ctx)
}

var validName = regexp.MustCompile(`^[\w-]+$`)

// parseShards returns the database URLs by shard name. An argument is NAME=URL, or only a name such
// as acme, whose URL is then in the variable ACME_URL. No error quotes a URL, which can contain a
// password.
func parseShards(args []string) (map[string]string, error) {
	if len(args) == 0 {
		return nil, errors.New("usage: shards NAME[=URL] [NAME[=URL] ...]")
	}
	shards := make(map[string]string)
	nameByURL := make(map[string]string)
	for i, arg := range args {
		name, databaseURL, hasURL := strings.Cut(arg, "=")
		variable := strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "_URL"
		if !hasURL {
			databaseURL = os.Getenv(variable)
		}
		switch {
		case !validName.MatchString(name):
			return nil, fmt.Errorf("argument %d must begin with a name of letters, digits, _ and -", i+1)
		case shards[name] != "":
			return nil, fmt.Errorf("shard %s is given twice", name)
		case databaseURL == "":
			return nil, fmt.Errorf("shard %s has no URL: give only its name, and set %s", name, variable)
		case nameByURL[databaseURL] != "":
			// As replicas of one group, the two workers would each get half of the events.
			return nil, fmt.Errorf("shards %s and %s have the same URL", nameByURL[databaseURL], name)
		}
		shards[name] = databaseURL
		nameByURL[databaseURL] = name
	}
	return shards, nil
}
