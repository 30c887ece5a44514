package status

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ReceiverPause is a pause of ten seconds or more that a subscriber's receiver has requested, as
// with HTTP 429 and Retry-After. A retry, a resend and a replay wait for its end. actions.Pause
// followed by actions.Resume ends it early.
type ReceiverPause struct {
	// Subscriber is the subscriber's name.
	Subscriber string
	// Until is the end of the pause. Each replica pauses separately, and this is the latest end.
	Until time.Time

	group      string
	byOperator bool // an operator has paused the subscriber too
	workers    int  // the number of active workers in the group
	pauses     []workerPause
}

// Explanation tells an operator how long the subscriber's events wait.
func (p ReceiverPause) Explanation() string {
	until := words.Clock(p.Until, time.Now())
	switch {
	case p.byOperator:
		return fmt.Sprintf("%s is paused: its events wait until an operator resumes it.", p.Subscriber)
	case len(p.pauses) < p.workers:
		return fmt.Sprintf("%s is paused by its receiver in %d of %d workers: the events in their partitions wait until %s.",
			p.Subscriber, len(p.pauses), p.workers, until)
	}
	return fmt.Sprintf("%s is paused by its receiver: its events wait until %s.", p.Subscriber, until)
}

// Remedy returns the command that ends the pause early.
func (p ReceiverPause) Remedy() Remedy {
	if p.byOperator {
		return Remedy{
			When:    "A resume also ends the pause that its receiver has requested until " + words.Clock(p.Until, time.Now()),
			Command: "outbox resume " + words.ShellArgument(p.Subscriber),
		}
	}
	return endPause(p.Subscriber)
}

// FindReceiverPauses returns the pauses that would delay the deliveries in parts, sorted by
// subscriber. Only the Subscriber of each part matters, and an empty one stands for the unnamed
// group. A worker reports a pause within about a second.
func FindReceiverPauses(ctx context.Context, db transaction.DB, parts ...states.Part) (pauses []ReceiverPause, err error) {
	defer errtext.Wrap(&err, "look for pauses that receivers have requested")
	pauses, err = readReceiverPauses(ctx, transaction.Queries(db))
	return pausesFor(parts, pauses), err
}

// ReceiverPausesOfAction is [FindReceiverPauses] for the deliveries of a retry or a resend.
func ReceiverPausesOfAction(ctx context.Context, db transaction.DB, action uuid.UUID) (pauses []ReceiverPause, err error) {
	defer errtext.Wrap(&err, "look for pauses that receivers have requested")
	pauses, err = readReceiverPauses(ctx, transaction.Queries(db))
	if err != nil || len(pauses) == 0 {
		return nil, err
	}
	parts, err := inspect.SubscribersOfAction(ctx, db, action)
	return pausesFor(parts, pauses), err
}

// ReceiverPausesOfEvent is [FindReceiverPauses] for an event's outstanding deliveries, apart from
// its dead letters.
func ReceiverPausesOfEvent(ctx context.Context, db transaction.DB, d *inspect.Detail) ([]ReceiverPause, error) {
	var open []states.Part
	for _, o := range d.Outcomes {
		if o.Outstanding != nil && o.Outstanding.State != states.Dead {
			open = append(open, states.Part{Event: d.ID, Subscriber: o.Subscriber})
		}
	}
	if len(open) == 0 {
		return nil, nil
	}
	return FindReceiverPauses(ctx, db, open...)
}

func pausesFor(parts []states.Part, pauses []ReceiverPause) []ReceiverPause {
	return slices.DeleteFunc(pauses, func(p ReceiverPause) bool {
		return !slices.ContainsFunc(parts, func(part states.Part) bool {
			return part.Subscriber == p.Subscriber || part.Subscriber == "" && p.group == ""
		})
	})
}

// readReceiverPauses returns the pauses of all subscribers. Usually there is none, and it reads
// only the workers' reports.
func readReceiverPauses(ctx context.Context, q *eventsdb.Queries) (all []ReceiverPause, err error) {
	reports, err := presence.Read(ctx, q)
	if err != nil || !slices.ContainsFunc(reports, func(r presence.Report) bool { return r.Pauses != nil }) {
		return nil, err
	}
	groups, _, err := findWorkers(ctx, q) // The report of a pooled worker can outlive it.
	if err != nil {
		return nil, err
	}
	subscribers, err := q.Subscribers(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range subscribers {
		for _, g := range groups {
			p := ReceiverPause{Subscriber: s.Name, group: g.Name, byOperator: s.PausedAt.Valid, workers: len(g.Owners)}
			// This machine's clock may be wrong, and a worker withdraws a pause at its end anyway.
			p.pauses = pausesOf(g.Owners, s.Name, p.byOperator, time.Time{})
			if len(p.pauses) > 0 {
				p.Until = p.pauses[0].Until
				all = append(all, p)
			}
		}
	}
	return all, nil
}

const (
	// noticeTimeout is how long actions.Resume waits for the workers to notice an operator's pause. A
	// healthy worker polls for it and reports it within two seconds.
	noticeTimeout      = 5 * time.Second
	noticePollInterval = 100 * time.Millisecond
)

// AwaitPauseNoticed waits until the workers that a receiver has paused have noticed the operator's
// pause too. A worker that misses that pause also misses the resume, and keeps the receiver's
// pause.
func AwaitPauseNoticed(ctx context.Context, db transaction.DB, subscriber string) error {
	isUnnoticed := func(p ReceiverPause) bool {
		return p.Subscriber == subscriber && p.byOperator &&
			slices.ContainsFunc(p.pauses, func(w workerPause) bool { return !w.EndsOnResume })
	}
	for range noticeTimeout / noticePollInterval {
		pauses, err := readReceiverPauses(ctx, transaction.Queries(db))
		if err != nil || !slices.ContainsFunc(pauses, isUnnoticed) {
			return err
		}
		if err := pause.For(ctx, noticePollInterval); err != nil {
			return err
		}
	}
	return nil
}
