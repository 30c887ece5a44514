package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/preflight"
	"github.com/outbox/outbox/internal/lib/roster"
	"github.com/outbox/outbox/sink"
)

// checkDatabase makes the checks of a worker that starts.
func (f *runFlags) checkDatabase(ctx context.Context, addr *address, c outbox.Config, sinks []namedSink) error {
	ctx, cancel := context.WithTimeout(ctx, c.ConnectTimeout)
	defer cancel()
	conn, err := addr.connect(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, conn)
	if _, err := preflight.Check(ctx, conn, preflight.Needs{Audit: c.Audit, Archive: c.ArchiveAt != ""}, c.Log); err != nil {
		return err
	}
	var names []string
	var types [][]string
	for _, s := range sinks {
		names, types = append(names, s.subscriber), append(types, f.own[s.subscriber].patterns())
	}
	program := roster.Program{Group: c.Group, Hooked: c.Audit, Subscribers: roster.Subscribers(c.Group, names, types)}
	if err := program.Check(ctx, eventsdb.New(conn)); err != nil {
		return err
	}
	if c.Pooled {
		return checkPooler(ctx, addr, conn, c.Group)
	}
	for range 3 { // as for listener, owner and gate: a session pooler must have room for all
		direct, err := cmp.Or(f.listen, addr).connectDirect(ctx, conn, "dry-run")
		if err != nil {
			return err
		}
		defer closeConn(ctx, direct)
	}
	return nil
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

// tryRun connects to the database and to the brokers, and says what a run would do.
func (a *app) tryRun(ctx context.Context, addr *address, sinks []namedSink) error {
	failed := checkSinks(ctx, sinks, 10*time.Second)
	var errs []error
	for _, s := range sinks {
		state := "ready"
		if err := failed[s.subscriber]; err != nil {
			state = "not ready"
			errs = append(errs, fmt.Errorf("%s: %w", s.subscriber, err))
		}
		errs = append(errs, a.printf("would deliver the events of database %s to %s (%s)\n", addr.database(), describeSinks([]namedSink{s}), state))
		if partial, ok := s.Sink.(sink.PartialChecker); ok {
			for _, gap := range partial.Unchecked() {
				errs = append(errs, a.printf("  not checked: %s\n", gap))
			}
		}
	}
	return errors.Join(errs...)
}
