package history

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// maxAttempts is the maximum number of attempts that are queued in memory.
	maxAttempts = 10_000
	// maxStackBytes limits the total size of the queued stack traces. Beyond it, attempts are
	// queued without their stack trace.
	maxStackBytes = 2 << 20
)

// attempt is a row of events.outbox_attempt. It does not keep the event's payload in memory.
type attempt struct {
	eventID             int64
	occurredAt, endedAt time.Time
	took                time.Duration
	subscriber          string
	errorText, stack    string
	free                bool // true if the attempt does not count against the retry limit
}

// Failed queues a failed attempt for the next write.
func (r *Recorder) Failed(f dispatch.Failure) {
	ended := time.Now().Add(r.cfg.Ahead())
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.attempts) >= maxAttempts {
		r.dropped++
		return
	}
	if r.stackBytes+len(f.Stack) > maxStackBytes {
		f.Stack = ""
	}
	r.stackBytes += len(f.Stack)
	r.attempts = append(r.attempts, attempt{
		eventID:    f.Event.ID,
		occurredAt: f.Event.OccurredAt,
		endedAt:    ended,
		took:       f.Took,
		subscriber: r.storedName(f.Subscriber),
		errorText:  f.Error,
		stack:      f.Stack,
		free:       f.Free,
	})
	pause.Signal(r.failed)
}

// writeAttempts writes the oldest failed attempts. They stay queued until a write succeeds.
func (r *Recorder) writeAttempts(ctx context.Context) error {
	r.mu.Lock()
	batch := r.attempts[:r.attemptsSize.Next(len(r.attempts))]
	dropped := r.dropped
	r.dropped = 0
	r.mu.Unlock()
	if dropped > 0 {
		r.cfg.Log.Warn().Int("attempts", dropped).Msg("history_incomplete: too many attempts failed at once to record them all")
	}
	if len(batch) == 0 {
		return nil
	}

	columns := columnsOf(batch)
	err := eventsdb.New(r.cfg.DB).RecordAttempts(ctx, columns)
	if pgsession.Untranslatable(err) {
		pgsession.Escape(columns.Errors, columns.Stacks)
		err = eventsdb.New(r.cfg.DB).RecordAttempts(ctx, columns)
	}
	r.attemptsSize.Record(err)

	r.mu.Lock()
	defer r.mu.Unlock()
	// If the queue is full, drop even a failed batch. Otherwise one row that the server rejects
	// would block the queue forever.
	if err == nil || len(r.attempts) >= maxAttempts {
		for _, a := range batch {
			r.stackBytes -= len(a.stack)
		}
		r.attempts = slices.Delete(r.attempts, 0, len(batch))
	}
	if err != nil {
		return fmt.Errorf("record failed attempts: %w", err)
	}
	return nil
}

func columnsOf(attempts []attempt) eventsdb.RecordAttemptsParams {
	p := eventsdb.RecordAttemptsParams{MaxStack: dispatch.MaxStackBytes}
	for _, a := range attempts {
		p.Ids = append(p.Ids, a.eventID)
		p.OccurredAts = append(p.OccurredAts, pgtype.Timestamptz{Time: a.occurredAt, Valid: true})
		p.Subscribers = append(p.Subscribers, a.subscriber)
		p.EndedAts = append(p.EndedAts, pgtype.Timestamptz{Time: a.endedAt, Valid: true})
		p.TookUs = append(p.TookUs, a.took.Microseconds())
		p.Errors = append(p.Errors, a.errorText)
		p.Stacks = append(p.Stacks, a.stack)
		p.Free = append(p.Free, a.free)
	}
	return p
}
