package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
)

const (
	// probeInterval is the time between two probes of the pooler.
	probeInterval = 500 * time.Millisecond
	// probeSlowAfter is how long a probe may wait before the worker stops starting handlers. The
	// running handlers then have the rest of StallLimit to finish.
	probeSlowAfter = time.Second
	// StallLimit is how long a probe may wait before the [Hold] ends, which releases the worker's
	// lock.
	StallLimit = 4 * time.Second
)

// ErrStalled means that the worker has released its lock so that the pooler can pause.
var ErrStalled = fmt.Errorf("the pooler has had no free session for %s, so the worker gave back the one with its lock: is the pooler paused, or its pool too small?", StallLimit)

// watchPooler periodically checks that the pooler still hands out sessions, and returns the first
// failure.
//
// PgBouncer's PAUSE blocks all clients until every transaction has ended, including the one that
// holds the worker's lock. Clients are not told, so the only symptom is a delay. A separate probe
// is needed, because a delayed fetch may just be waiting for a table lock. The hold ends without
// waiting for the handlers, since the pooler may be blocking them too.
func (h *Hold) watchPooler(ctx context.Context, conn *pgx.Conn) error {
	for {
		if err := pause.For(ctx, probeInterval); err != nil {
			return err
		}
		if err := h.probe(ctx, conn); err != nil {
			return err
		}
	}
}

// probe runs a trivial statement through the pooler. It returns [ErrStalled] after [StallLimit].
func (h *Hold) probe(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, StallLimit)
	defer cancel()
	answer := make(chan error, 1)
	go func() { answer <- conn.PgConn().Exec(ctx, "SELECT WHERE false").Close() }()

	var err error
	select {
	case err = <-answer:
	case <-time.After(probeSlowAfter):
		h.stalled.Store(true)
		err = <-answer
	}
	switch {
	case err == nil:
		h.stalled.Store(false)
		return nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return ErrStalled
	}
	// Do not wrap err. With a SQLSTATE, [Session.Rejected] would treat it as retryable.
	return fmt.Errorf("the pooler has failed a probe: %s", err.Error())
}
