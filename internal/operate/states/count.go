package states

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Counter counts outstanding deliveries in total, per group and per subscriber, for status.Look
// and sampler.Count.
//
// Counting stops just above limit, so that it stays cheap on a large table. The limit applies to
// each subscriber separately, so one that lags far behind does not hide the problems of the others.
//
// A counter downloads no events. It selects ranges of ids (count_select.go), and the server sums up
// the states in them (count_sums.go).
type Counter struct {
	*Roster
	now       time.Time
	limit     int64
	purpose   Purpose
	selection selection

	Total                   Counts
	PerGroup, PerSubscriber map[string]*Counts
	// Unstamped counts the events that no subscriber waits for, but whose published_at is not set.
	Unstamped Counts
	// Failures holds the retrying deliveries.
	Failures []Failure
}

// Purpose says which of the costly figures a count needs.
type Purpose int

const (
	// ForStatus omits Aggregates.
	ForStatus Purpose = iota
	// ForMetrics counts held events as pending. It omits Failures, BlocksPublishedAt, LongestDue
	// and NextRetry.
	ForMetrics
)

// Failure stands for the retrying deliveries that have the same subscribers, types, retry count and
// error.
type Failure struct {
	// Subscribers names those that wait for the retry. A failure stored in events.outbox
	// (FromEventRow) can concern several subscribers, or none.
	Subscribers              []string
	FromEventRow             bool
	EventType, AggregateType string
	RetryCount               int
	LastError                string // cut to ErrorLength
	Free                     bool   // the latest attempt is known not to have counted

	Events    int64     // the number of failed events
	FirstID   int64     // the lowest of their ids
	NextRetry EventTime // the earliest of their next attempts
	Held      int64     // the number of later events that they block
	Blocked   int64     // the number of aggregates with such events
}

// ErrorLength limits the error of a [Failure], in characters. Workers store only shorter errors,
// but a service's own poller may have stored longer ones before Outbox adopted its table.
const ErrorLength = 2049

// First returns the delivery with the lowest event id.
func (f *Failure) First() Part {
	if f.FromEventRow || len(f.Subscribers) == 0 {
		return Part{Event: f.FirstID}
	}
	return Part{f.FirstID, f.Subscribers[0]}
}

// Counts holds the counts for a set of subscribers. An event counts as pending or held
// according to its worst state among them. A failure counts once for each subscriber that failed.
type Counts struct {
	Pending, Held, Retrying, Dead int64
	// Due counts the retrying deliveries whose next attempt is due.
	Due int64
	// Undelivered counts the events that have an outstanding delivery other than a dead letter.
	Undelivered int64
	// These flags are set if counting stopped at the limit, which makes Undelivered, Retrying or
	// Dead a lower bound.
	Capped, RetryingCapped, DeadCapped bool
	// Aggregates counts the aggregates with undelivered events, but only for a single subscriber.
	Aggregates int64
	// BlocksPublishedAt is true if an event stays unpublished until these subscribers process it.
	// It is not set for a single subscriber.
	BlocksPublishedAt bool

	// Oldest is the undelivered event with the earliest occurred_at.
	Oldest EventTime
	// FirstPending is the pending or held event with the lowest id, excluding resends and replays.
	// Only the total has it.
	FirstPending EventTime
	// LongestDue is the event that has been ready for delivery the longest.
	LongestDue EventTime
	// NextRetry is the event whose next retry comes first. Only the total has it.
	NextRetry EventTime
}

// EventTime pairs an event id with a time. A zero time means that there is no such event.
type EventTime struct {
	ID int64
	At time.Time
}

// KeepEarlier replaces e if at is earlier. The lower id wins a tie, and a zero at is ignored.
func (e *EventTime) KeepEarlier(id int64, at time.Time) {
	winsTie := at.Equal(e.At) && id < e.ID
	isEarliest := e.At.IsZero() || at.Before(e.At) || winsTie
	if !at.IsZero() && isEarliest {
		*e = EventTime{id, at}
	}
}

// Age returns the time since e.At. It is 0 if that is in the future, or there is no event.
func (e EventTime) Age(now time.Time) time.Duration {
	if e.At.IsZero() {
		return 0
	}
	return max(0, now.Sub(e.At))
}

// TimeOrNil returns e.At, or nil if there is no event.
func (e EventTime) TimeOrNil() *time.Time {
	if e.At.IsZero() {
		return nil
	}
	return &e.At
}

// Backlog returns the number of undelivered events.
func (c *Counts) Backlog() Number { return Number{c.Undelivered, c.Capped} }

// CountEvents counts up to limit+1 events for each subscriber and kind of delivery. The extra event
// shows whether the limit was exceeded.
func (r *Roster) CountEvents(ctx context.Context, now time.Time, limit int64, purpose Purpose) (*Counter, error) {
	c := r.newCounter(now, limit, purpose)
	if err := batch.Do(ctx, c.selectEvents, c.countOwed); err != nil {
		return nil, err
	}
	for _, step := range []batch.Step{c.countFailedRows, c.sumUp, c.findFreeAttempts} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (r *Roster) newCounter(now time.Time, limit int64, purpose Purpose) *Counter {
	c := &Counter{
		Roster:        r,
		now:           now,
		limit:         limit,
		purpose:       purpose,
		PerGroup:      map[string]*Counts{"": {}},
		PerSubscriber: make(map[string]*Counts),
	}
	for _, m := range r.Members {
		c.PerGroup[m.GroupName] = &Counts{}
		c.PerSubscriber[m.Name] = &Counts{}
	}
	return c
}

// HeldCapped reports whether the total of held events is a lower bound.
func (c *Counter) HeldCapped() bool {
	for _, counts := range c.PerSubscriber {
		// Counting stopped at the limit, and the subscriber's failures may block some of the events
		// beyond it.
		if counts.Capped && counts.Retrying > 0 {
			return true
		}
	}
	return c.Total.Capped && c.hasRowInRetry
}

// countsFor returns all counts that m's events contribute to. m's own counts come first.
func (c *Counter) countsFor(m *Member) []*Counts {
	if !m.Registered {
		return []*Counts{c.PerSubscriber[m.Name], &c.Total}
	}
	return []*Counts{c.PerSubscriber[m.Name], c.PerGroup[m.GroupName], &c.Total}
}

// countOwed counts each subscriber's dead letters in events.outbox_owed, and notes who has too many
// other rows there.
func (c *Counter) countOwed(ctx context.Context) error {
	rows, err := c.Queries.CountOwed(ctx, eventsdb.CountOwedParams{Subscribers: namesOf(c.Members), Bound: c.limit + 1})
	for _, row := range rows {
		m := c.Member(row.Subscriber)
		for _, counts := range c.countsFor(m) {
			counts.Dead += row.Dead
			counts.DeadCapped = counts.DeadCapped || row.Dead > c.limit
			counts.Capped = counts.Capped || row.Capped
		}
		if row.Capped {
			c.selection.owingMore = append(c.selection.owingMore, m)
		}
	}
	return err
}

// countFailedRows counts the failures stored in events.outbox. They belong to the row readers.
func (c *Counter) countFailedRows(ctx context.Context) error {
	if c.Mirrored || !c.selection.anyUnpublished {
		return nil
	}
	dead, err := c.Queries.CountDeadRows(ctx, c.limit+1)
	if err != nil {
		return err
	}
	var retrying int64
	if c.hasRowInRetry {
		retrying, err = c.Queries.CountRowsInRetry(ctx, c.limit+1)
		if err != nil {
			return err
		}
	}

	c.Total.Dead += dead
	c.PerGroup[""].Dead += dead
	affected := []*Counts{&c.Total, c.PerGroup[""]}
	for _, m := range c.MembersWhere((*Member).usesEventRow) {
		affected = append(affected, c.PerSubscriber[m.Name])
	}
	for _, counts := range affected {
		counts.DeadCapped = counts.DeadCapped || dead > c.limit
		counts.RetryingCapped = counts.RetryingCapped || retrying > c.limit
	}

	return c.attributeDeadRows(ctx, dead)
}

// attributeDeadRows adds the dead letters in events.outbox to the counts of the subscribers that
// have not received them.
func (c *Counter) attributeDeadRows(ctx context.Context, deadRows int64) error {
	if deadRows == 0 {
		return nil
	}
	params := eventsdb.CountDeadRowsBySubscriberParams{DeadRows: deadRows}
	for _, m := range c.MembersWhere((*Member).usesEventRow) {
		params.Subscribers = append(params.Subscribers, m.Name)
	}
	counts, err := c.Queries.CountDeadRowsBySubscriber(ctx, params)
	for _, count := range counts {
		c.PerSubscriber[count.Name].Dead += count.Dead
	}
	return err
}

// Limit bounds the ids that a scan lists, and the figure that a lower bound displays.
const Limit = 10_000

// Number is a count that may be a lower bound. Counting stops at a limit, so that a status check
// stays fast on a large backlog.
type Number struct {
	// N is the number of items that were counted.
	N int64
	// AtLeast is true if counting stopped at the limit, so that the real number may be higher.
	AtLeast bool
}

// String formats the number for display, such as "1,284", or "10,000+" for a lower bound.
func (n Number) String() string {
	if n.AtLeast {
		return words.Count(min(n.N, Limit)) + "+"
	}
	return words.Count(n.N)
}

// Of formats the number with a noun, such as "1 event" or "10,000+ events". Pass the singular.
func (n Number) Of(noun string) string {
	if n.AtLeast {
		return n.String() + " " + words.Plural(noun)
	}
	return words.Quantity(n.N, noun)
}
