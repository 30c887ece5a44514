package actions

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

const (
	// DefaultWait is how long an action waits for the running calls of the subscribers that it
	// holds.
	DefaultWait = 10 * time.Second
	// holdLease is how long a hold outlives a command that is killed.
	holdLease = 30 * time.Second
	// holdRenewal is the age at which a hold is renewed.
	holdRenewal = 2 * time.Second
	// holdPollInterval is how often a command reads the workers' reports.
	holdPollInterval = 10 * time.Millisecond
	// allPartitions is the mask of a hold that every replica has noticed.
	allPartitions = -1
)

// Outlasting describes the calls that an action has waited for in vain. They can still succeed.
type Outlasting struct {
	// Calls holds the deliveries whose handlers were still running.
	Calls []states.Part
	// Silent names the subscribers whose workers have not said which calls they run. Such a worker
	// is frozen, is shutting down, or belongs to an earlier release.
	Silent []string
}

// hold keeps the workers from starting calls of some subscribers. It does not touch their pauses.
type hold struct {
	Outlasting
	db          transaction.DB
	subscribers []string
	wait        time.Duration
	concerns    func(states.Part) bool // selects the calls to wait for
	id          uuid.UUID
	renewedAt   time.Time
}

// keep begins or renews the hold. Call it before each change, and [hold.release] at the end.
func (h *hold) keep(ctx context.Context) error {
	if len(h.subscribers) == 0 || time.Since(h.renewedAt) < holdRenewal {
		return nil
	}
	deadline := time.Now().Add(cmp.Or(h.wait, DefaultWait))
	isFresh := false
	for {
		reports, err := h.renew(ctx)
		switch {
		case err != nil:
			return err
		case len(reports) == 0:
			isFresh = true
			err = h.begin(ctx)
		case !isFresh:
			return nil
		default:
			err = h.read(ctx, reports)
			if err != nil || len(h.Calls)+len(h.Silent) == 0 || time.Now().After(deadline) {
				return err
			}
			err = pause.For(ctx, holdPollInterval)
		}
		if err != nil {
			return err
		}
	}
}

// renew returns the workers' reports, or none if the hold has expired or has not begun.
func (h *hold) renew(ctx context.Context) (reports []eventsdb.RenewHoldRow, err error) {
	h.renewedAt = time.Now()
	err = transaction.WithLockTimeout(ctx, h.db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
		reports, err = q.RenewHold(ctx, eventsdb.RenewHoldParams{ID: h.id, LeaseMs: holdLease.Milliseconds()})
		return err
	})
	return reports, err
}

func (h *hold) begin(ctx context.Context) error {
	h.id = uuid.New()
	return transaction.ChangeDeliveries(ctx, h.db, func(_ pgx.Tx, q *eventsdb.Queries) error {
		return q.BeginHold(ctx, eventsdb.BeginHoldParams{ID: h.id, Subscribers: h.subscribers, LeaseMs: holdLease.Milliseconds()})
	})
}

// read sets h.Outlasting. A worker that starts later sees the hold before it makes a call.
func (h *hold) read(ctx context.Context, reports []eventsdb.RenewHoldRow) error {
	known, err := transaction.Queries(h.db).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	h.Outlasting = Outlasting{}
	for _, r := range reports {
		if !slices.ContainsFunc(known, func(s eventsdb.KnownSubscribersRow) bool { return s.Name == r.Subscriber && s.Served }) {
			continue
		}
		if r.Noticed != allPartitions {
			h.Silent = append(h.Silent, r.Subscriber)
		}
		for _, id := range r.Running {
			if call := (states.Part{Event: id, Subscriber: r.Subscriber}); h.concerns(call) {
				h.Calls = append(h.Calls, call)
			}
		}
	}
	return err
}

// release ends the hold, even if ctx is done. It reports a failure in *err, unless that is set.
func (h *hold) release(ctx context.Context, err *error) {
	if h.id == uuid.Nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	*err = cmp.Or(*err, transaction.ChangeDeliveries(ctx, h.db, func(_ pgx.Tx, q *eventsdb.Queries) error { return q.EndHold(ctx, h.id) }))
}
