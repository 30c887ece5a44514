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
	// probeEvery is the pause between two probes of the pooler.
	probeEvery = 500 * time.Millisecond
	// probeLate is how long a probe may wait before no more handlers start. Those that run then
	// have the rest of StallLimit to finish.
	probeLate = time.Second
	// StallLimit is how long a probe may wait before the hold ends.
	StallLimit = 4 * time.Second
)

// ErrStalled says that a pooled owner has given up its lock, so that the pooler can pause.
var ErrStalled = fmt.Errorf("the pooler has had no free session for %s, so the worker gave back the one with its lock: is the pooler paused, or its pool too small?", StallLimit)

// watchPooler asks the pooler for a session again and again, and returns why it got none.
//
// PgBouncer's PAUSE holds back all clients until every transaction has ended. It tells them
// nothing, so only the wait shows it. The owner's own statements cannot show it, since they also
// wait for locks. The hold does not wait for the handlers: they may be waiting for the pooler too.
func (h *Hold) watchPooler(ctx context.Context, conn *pgx.Conn) error {
	for {
		err := pause.For(ctx, probeEvery)
		if err != nil {
			return err
		}
		err = h.probe(ctx, conn)
		if err != nil {
			return err
		}
	}
}

func (h *Hold) probe(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, StallLimit)
	defer cancel()
	answer := make(chan error, 1)
	go func() { answer <- conn.PgConn().Exec(ctx, noSnapshot).Close() }()

	var err error
	select {
	case err = <-answer:
	case <-time.After(probeLate):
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
	// Without the SQLSTATE, which would make it a refusal that is tried again.
	return fmt.Errorf("the pooler has failed a probe: %s", err.Error())
}
