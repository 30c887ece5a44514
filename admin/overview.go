package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pgsession"
	"github.com/outbox/outbox/internal/schema"
)

// Overview says whether an outbox is healthy, and if not, what to do. `outbox status` and the
// console show it.
type Overview struct {
	At       time.Time // by the database's clock
	Database string
	Standby  bool // a standby of PostgreSQL, which does not see the workers

	SchemaVersion, SchemaNeeded int    // SchemaNeeded is that of this build
	Notify                      string // the mode of `outbox migrate notify`, or "missing" without the trigger

	Verdict  Verdict
	Headline string // one short sentence
	Summary  string // what that means
	Problems []Problem

	// The counts stop above [ProblemsAtMost]. Each event counts once for each subscriber that lacks
	// it.
	Pending, Held, Retrying, Dead int64
	NextRetry                     *time.Time
	// OldestAt is when the oldest event that is not published occurred; nil: there is none.
	OldestAt *time.Time

	Subscribers []SubscriberStatus
	Workers     Workers
	Rates       *Rates
}

// ProblemsAtMost is how many events of each state [Look] looks at.
const ProblemsAtMost = 10_000

// Verdict says how an outbox is.
type Verdict string

// The verdicts.
const (
	Well Verdict = "well" // everything is delivered
	Warn Verdict = "warn" // events are delivered, and something needs a look
	Bad  Verdict = "bad"  // no event is delivered
)

// SubscriberStatus says how a subscriber is.
type SubscriberStatus struct {
	Name      string
	PausedAt  *time.Time // nil: it is not paused
	AwaySince *time.Time // nil: its receiver is there
	Reason    string     // the error that showed that it is away
	// FailsSince is since when all its attempts have failed; nil: some succeed.
	FailsSince *time.Time
	Failing    int64 // events that failed and will be tried again
	Dead       int64
	// Waiting counts the events that others have, and that it has yet to get without having failed.
	// Of an only subscriber it counts all that is not published.
	Waiting int64
	// BehindSince is when the oldest event occurred that others have and it has not.
	BehindSince *time.Time
	Calls       Calls
	Took95      time.Duration
	Types       []string // the event types that it gets, as workers saw them
}

// Look returns an overview. It takes tens of milliseconds, however large the table is.
func Look(ctx context.Context, db DB) (o *Overview, err error) {
	defer wrap(&err, "look at the outbox")
	err = snapshot(ctx, db, func(tx pgx.Tx) (err error) {
		o, err = look(ctx, tx, queries(tx))
		return err
	})
	return o, err
}

// snapshot runs do in a transaction that sees one state of the database. A transaction of the
// caller's stays as it is.
func snapshot(ctx context.Context, db DB, do func(pgx.Tx) error) error {
	return pgsession.Within(ctx, db, pgsession.Snapshot, do)
}

// facts are what the overview is made of.
type facts struct {
	failing []eventsdb.FailingEventsRow
	waiting []eventsdb.CountWaitingRow // for single subscribers that fail none of them
	held    []eventsdb.HeldUpOwedRow   // the subscriber is empty where there is only one
	dead    []eventsdb.DeadEventsRow
	events  map[int64]Event // the first of each kind of failure
	backlog Backlog
	types   []eventsdb.OutboxType
	hidden  []eventsdb.RowSecurityRow // tables of which this role or a worker may not see all rows
	empty   bool                      // there is no event at all
}

func look(ctx context.Context, tx pgx.Tx, q *eventsdb.Queries) (*Overview, error) {
	o := &Overview{SchemaNeeded: schema.Latest}
	var f facts
	var err error
	if f.backlog, err = countBacklog(ctx, tx, ProblemsAtMost, ProblemsAtMost/10); err != nil { // first: it sets up the transaction
		return nil, err
	}
	o.At = f.backlog.At
	there, err := q.SchemaThere(ctx)
	if err != nil {
		return nil, err
	}
	version, err := q.SchemaVersion(ctx)
	if err != nil {
		return nil, err
	}
	o.Database, o.Standby, o.SchemaVersion = there.Database, there.InRecovery, int(version)
	if o.Notify, err = q.NotifyMode(ctx); err != nil {
		return nil, fmt.Errorf("look at the trigger: %w", err)
	}
	if o.Workers, err = findWorkers(ctx, q); err != nil {
		return nil, err
	}
	if o.Rates, err = readRates(ctx, q, o.At); err != nil {
		return nil, err
	}
	if err := f.read(ctx, q, o.Rates); err != nil {
		return nil, err
	}
	o.count(&f)
	if err := o.addSubscribers(ctx, q, &f); err != nil {
		return nil, err
	}
	o.judge(&f)
	return o, nil
}

func (f *facts) read(ctx context.Context, q *eventsdb.Queries, r *Rates) (err error) {
	if f.failing, err = q.FailingEvents(ctx, eventsdb.FailingEventsParams{LeftUs: r.retriesLeft, Bound: ProblemsAtMost + 1}); err != nil {
		return fmt.Errorf("read what fails: %w", err)
	}
	if f.waiting, err = q.CountWaiting(ctx, ProblemsAtMost+1); err != nil {
		return fmt.Errorf("count what waits for subscribers: %w", err)
	}
	if f.held, err = q.HeldUpOwed(ctx); err != nil {
		return fmt.Errorf("read what is held up for subscribers: %w", err)
	}
	whole, err := q.HeldUp(ctx, eventsdb.HeldUpParams{Newest: ProblemsAtMost + 1, Oldest: ProblemsAtMost / 10})
	if err != nil {
		return fmt.Errorf("read what is held up: %w", err)
	}
	for _, h := range whole {
		f.held = append(f.held, eventsdb.HeldUpOwedRow{Error: h.Error, Events: h.Events, Aggregates: h.Aggregates, FirstID: h.FirstID})
	}
	if f.dead, err = q.DeadEvents(ctx, ProblemsAtMost+1); err != nil {
		return fmt.Errorf("read the dead letters: %w", err)
	}
	newest, err := q.TimesBelow(ctx, eventsdb.TimesBelowParams{Below: math.MaxInt64, Most: 1})
	if err != nil {
		return fmt.Errorf("look for an event: %w", err)
	}
	f.empty = len(newest) == 0
	if f.hidden, err = q.RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}, Workers: true}); err != nil {
		return fmt.Errorf("look at row-level security: %w", err)
	}
	if f.types, err = q.EventTypes(ctx); err != nil {
		return fmt.Errorf("read the event types: %w", err)
	}
	var first []int64
	for _, g := range f.failing[:min(20, len(f.failing))] {
		first = append(first, g.FirstID)
	}
	events, err := read(ctx, q, unique(first), false)
	if err != nil {
		return err
	}
	owed, err := q.OwedOf(ctx, unique(first))
	if err != nil {
		return err
	}
	lacks := lacksOf(owed)
	f.events = make(map[int64]Event)
	for _, e := range events {
		e.lack(lacks[e.ID])
		f.events[e.ID] = e
	}
	return nil
}

// count fills in how many events are not published.
func (o *Overview) count(f *facts) {
	o.Pending, o.Retrying, o.Dead = f.backlog.Pending, f.backlog.Retrying, f.backlog.Dead
	for _, g := range f.held {
		o.Held += g.Events
		if g.Subscriber == "" {
			o.Pending = max(0, o.Pending-g.Events)
		}
	}
	for _, w := range f.waiting {
		o.Pending += w.Events
	}
	oldest := func(at time.Time) {
		if !at.IsZero() && (o.OldestAt == nil || at.Before(*o.OldestAt)) {
			o.OldestAt = &at
		}
	}
	if f.backlog.OldestPending != 0 {
		oldest(o.At.Add(-f.backlog.OldestPendingAge))
	}
	for _, g := range f.failing {
		if g.Subscriber != "" {
			o.Retrying += g.Events
		}
		if next := g.NextAt.Time.UTC(); g.NextAt.Valid && (o.NextRetry == nil || next.Before(*o.NextRetry)) {
			o.NextRetry = &next
		}
		oldest(f.events[g.FirstID].OccurredAt)
	}
}

// addSubscribers fills in how each subscriber is: first those that have a problem.
func (o *Overview) addSubscribers(ctx context.Context, q *eventsdb.Queries, f *facts) error {
	rows, err := q.Subscribers(ctx)
	if err != nil {
		return err
	}
	for _, row := range rows {
		s := SubscriberStatus{Name: row.Name, PausedAt: finiteOrNil(row.PausedAt), Took95: o.Rates.Took95[row.Name]}
		if c := o.Rates.Subscribers[row.Name]; c != nil {
			s.Calls = *c
		}
		if since := o.Rates.failsSince[row.Name]; !since.IsZero() {
			s.FailsSince = &since
		}
		if away, is := o.Rates.away[row.Name]; is {
			since := away.Since.UTC()
			s.AwaySince, s.Reason = &since, away.Reason
		}
		for _, g := range f.failing {
			if g.Subscriber == row.Name || g.Subscriber == "" && len(rows) == 1 {
				s.Failing += g.Events
			}
		}
		for _, b := range f.backlog.Subscribers {
			if b.Subscriber != row.Name {
				continue
			}
			s.Dead = b.Dead
			if b.Oldest != 0 {
				at := o.At.Add(-b.OldestAge)
				s.BehindSince = &at
			}
		}
		for _, w := range f.waiting {
			if w.Subscriber == row.Name {
				s.Waiting = w.Events
			}
		}
		if len(rows) == 1 { // its events are whole ones
			s.Waiting = o.Pending + o.Held + o.Retrying
		}
		for _, t := range f.types {
			if slices.Contains(t.Subscribers, row.Name) {
				s.Types = append(s.Types, t.EventType)
			}
		}
		o.Subscribers = append(o.Subscribers, s)
	}
	slices.SortStableFunc(o.Subscribers, func(a, b SubscriberStatus) int { return b.trouble() - a.trouble() })
	return nil
}

// trouble is higher for a subscriber that needs more attention.
func (s *SubscriberStatus) trouble() int {
	switch {
	case s.AwaySince != nil, s.FailsSince != nil && s.Failing > 0:
		return 3
	case s.PausedAt != nil:
		return 2
	case s.Failing+s.Dead > 0:
		return 1
	}
	return 0
}

// statusOf returns the subscriber with a name, or the only one.
func (o *Overview) statusOf(name string) *SubscriberStatus {
	for i := range o.Subscribers {
		if s := &o.Subscribers[i]; s.Name == name || name == "" && len(o.Subscribers) == 1 {
			return s
		}
	}
	return nil
}

// oneLine returns the first words of an error.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
