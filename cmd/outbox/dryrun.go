package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/sink"
)

// dryRun checks the last steps of a worker's start. It says what a run would do, and what it could
// not check.
func (a *app) dryRun(ctx context.Context, f *runFlags, addr *address, worker *outbox.Worker, sinks []namedSink, traced bool) error {
	gaps, err := checkAdminAddress(ctx, f.adminAddr)
	if err != nil {
		return err
	}
	err = worker.DryRun(ctx)
	if err != nil {
		return f.explain(err, addr)
	}
	if traced {
		gaps = append(gaps, "whether the collector takes traces")
	}
	if f.once {
		gaps = append(gaps, "whether another worker of the group will be at work, which --once does not wait for")
	}
	sinksErr := a.reportSinks(ctx, addr, sinks)
	return errors.Join(sinksErr, a.printGaps("", gaps))
}

// wsaAddrInUse is EADDRINUSE on Windows.
const wsaAddrInUse = syscall.Errno(10048)

// checkAdminAddress listens at --admin-addr for a moment. An address that is in use is a gap and no
// error, because a dry run may be made beside the worker that has it.
func checkAdminAddress(ctx context.Context, address string) (gaps []string, err error) {
	if address == "" {
		return nil, nil
	}
	stop, err := serveEndpoints(ctx, address, http.NotFoundHandler(), zerolog.Nop())
	switch {
	case errors.Is(err, syscall.EADDRINUSE), errors.Is(err, wsaAddrInUse):
		return []string{fmt.Sprintf("whether --admin-addr %s will be free: it is in use now, perhaps by a running worker", address)}, nil
	case err != nil:
		return nil, err
	}
	stop()
	return nil, nil
}

// checkSinks connects to brokers. It returns an error for each that would not take events now.
func checkSinks(ctx context.Context, sinks []namedSink, patience time.Duration) map[string]error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answers := make([]error, len(sinks))
	var group sync.WaitGroup
	for i, s := range sinks {
		if broker, ok := s.Sink.(sink.Checker); ok {
			group.Go(func() { answers[i] = broker.Check(ctx) })
		}
	}
	group.Wait()
	failed := make(map[string]error)
	for i, err := range answers {
		if err != nil {
			failed[sinks[i].subscriber] = err
		}
	}
	return failed
}

// warnOfSinks logs which brokers are not ready. The worker starts all the same: their events wait.
func warnOfSinks(ctx context.Context, sinks []namedSink, log zerolog.Logger) {
	for name, err := range checkSinks(ctx, sinks, 2*time.Second) {
		log.Warn().Str("subscriber", name).Err(err).Msg("sink_not_ready")
	}
}

// reportSinks connects to the brokers, and prints the state of each sink.
func (a *app) reportSinks(ctx context.Context, addr *address, sinks []namedSink) error {
	failed := checkSinks(ctx, sinks, 10*time.Second)
	var errs []error
	for _, s := range sinks {
		state := "ready"
		var gaps []string
		switch to := s.Sink.(type) {
		case *sink.Webhook:
			state = "not checked"
			gaps = []string{"whether the receiver answers and accepts the requests, because a dry run sends none"}
		case sink.PartialChecker:
			gaps = to.Unchecked()
		}
		if err := failed[s.subscriber]; err != nil {
			state = "not ready"
			errs = append(errs, fmt.Errorf("%s: %w", s.subscriber, err))
		}
		errs = append(errs, a.printf("would deliver the events of database %s to %s (%s)\n", addr.database(), describeSinks([]namedSink{s}), state))
		errs = append(errs, a.printGaps("  ", gaps))
	}
	return errors.Join(errs...)
}

// printGaps prints a line for each condition that the dry run did not verify.
func (a *app) printGaps(indent string, gaps []string) error {
	for _, gap := range gaps {
		err := a.printf("%snot checked: %s\n", indent, gap)
		if err != nil {
			return err
		}
	}
	return nil
}
