package inspect

import (
	"context"
	"slices"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// countAttempts fills in Attempts and AttemptsLeft, for events and their outstanding deliveries.
func countAttempts(ctx context.Context, q *eventsdb.Queries, events []states.Event) error {
	var failed []int64
	for i := range events {
		if e := &events[i]; e.RetryCount > 0 || e.State == states.Retrying || len(e.LackedBy) > 0 {
			failed = append(failed, e.ID)
		}
	}
	if len(failed) == 0 {
		return nil
	}

	var schedules map[string]RetrySchedule
	var rows []eventsdb.CountAttemptsRow
	err := batch.Do(ctx,
		batch.With(&schedules, ReadRetrySchedules, q),
		batch.With(&rows, q.CountAttempts, failed),
	)
	if err != nil {
		return err
	}

	recorded := make(map[int64][]eventsdb.CountAttemptsRow)
	for _, r := range rows {
		recorded[r.OutboxID] = append(recorded[r.OutboxID], r)
	}
	for i := range events {
		e := &events[i]
		setAttempts(e, recorded[e.ID], schedules)
	}
	return nil
}

// setAttempts counts the attempts of one event. recorded has the counts of its history.
func setAttempts(e *states.Event, recorded []eventsdb.CountAttemptsRow, schedules map[string]RetrySchedule) {
	e.Attempts = 0
	ofOwedRow := func(l states.Delivery) bool { return !l.FromEventRow && l.RetryCount > 0 }
	if e.RetryCount > 0 && !slices.ContainsFunc(e.LackedBy, ofOwedRow) { // Otherwise the row is a mirror.
		e.Attempts = schedules[""].attemptsFailed(e.State, e.RetryCount, mostRecorded(recorded, ""))
	} else {
		// A subscriber that is done with the event has only its history.
		for _, r := range recorded {
			if !slices.ContainsFunc(e.LackedBy, func(l states.Delivery) bool { return l.Subscriber == r.Subscriber }) {
				e.Attempts = max(e.Attempts, int(r.Failed))
			}
		}
	}
	if len(e.LackedBy) == 0 {
		e.AttemptsLeft = schedules[""].attemptsLeft(e.State, e.RetryCount)
	}

	for i := range e.LackedBy {
		l := &e.LackedBy[i]
		schedule := schedules[l.Subscriber]
		l.Attempts = schedule.attemptsFailed(l.State, l.RetryCount, mostRecorded(recorded, l.Subscriber))
		l.AttemptsLeft = schedule.attemptsLeft(l.State, l.RetryCount)
		e.Attempts = max(e.Attempts, l.Attempts)
	}
}

// mostRecorded returns the subscriber's count, or the highest count if subscriber is empty.
func mostRecorded(recorded []eventsdb.CountAttemptsRow, subscriber string) (n int) {
	for _, r := range recorded {
		if subscriber == "" || subscriber == r.Subscriber {
			n = max(n, int(r.Failed))
		}
	}
	return n
}

// attemptsFailed returns how many attempts of a delivery have failed. recorded is their number in
// events.outbox_attempt, which workers write separately, so that a crash can lose some. retryCount
// decides when the delivery is given up, but is a true count only below [schema.DeadRetryCount].
func (s RetrySchedule) attemptsFailed(state states.State, retryCount, recorded int) int {
	switch {
	case state == states.Dead:
		return recorded
	case retryCount < schema.DeadRetryCount && state == states.Retrying:
		return retryCount // The failed and the remaining attempts then add up to the limit.
	case retryCount < schema.DeadRetryCount:
		return max(retryCount, recorded)
	case recorded == 0 && retryCount < s.Attempts:
		return retryCount // The limit is high enough to explain the count.
	}
	return recorded
}

// HistoryHasGaps reports whether the subscriber has failed more attempts than Failures lists, as
// after a crash. The numbers of the recorded attempts are then unknown.
func (d *Detail) HistoryHasGaps(subscriber string) bool {
	recorded := 0
	onlySubscriber := true
	for _, f := range d.Failures {
		if f.Subscriber != subscriber {
			onlySubscriber = false
		} else if !f.Free {
			recorded++
		}
	}
	if len(d.LackedBy) == 0 {
		return onlySubscriber && recorded < d.Attempts
	}
	return slices.ContainsFunc(d.LackedBy, func(l states.Delivery) bool {
		return l.Subscriber == subscriber && recorded < l.Attempts
	})
}
