package status

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// Overview reports whether an outbox is healthy, and what to do if it is not. [Look] returns it,
// and `outbox status` and the console display it.
type Overview struct {
	// At is when the overview was taken, by the database's clock.
	At time.Time
	// Database is the name of the database.
	Database string
	// Standby is true if the server is a PostgreSQL standby, which cannot see the workers.
	Standby bool

	// SchemaVersion is the database's schema version, and SchemaNeeded is the version that this
	// build expects.
	SchemaVersion, SchemaNeeded int
	// Notify is the mode set by `outbox migrate notify`, or "missing" if the notification trigger
	// does not exist.
	Notify string

	// Verdict is the overall health of the outbox.
	Verdict Verdict
	// Headline states the verdict in a few words, such as "Healthy".
	Headline string
	// Summary explains the headline in full sentences.
	Summary string
	// Problems lists everything that needs an operator's attention.
	Problems []Problem

	// Pending and Held count the events in those states. Retrying and Dead count an event once for
	// each subscriber that failed. [Overview.Number] also reports whether a count is a lower bound.
	Pending, Held, Retrying, Dead int64
	// NextRetry is the time of the earliest scheduled retry, or nil if there is none.
	NextRetry *time.Time
	// OldestAt is when the oldest undelivered event occurred, excluding dead letters. It is nil if
	// there is no such event.
	OldestAt *time.Time

	// Subscribers holds the status of all subscribers, least healthy first.
	Subscribers []SubscriberStatus
	// Workers lists the connected workers of all groups.
	Workers Workers
	// Rates holds the throughput and latency of the last hour.
	Rates *Rates
	// Groups holds the status of each group, sorted by name.
	Groups []Group
	// Scheduled counts the events that are scheduled for later.
	Scheduled Scheduled
	// Withdrawn counts those of Dead that an operator has withdrawn.
	Withdrawn int64

	capped map[states.State]bool // the states whose count stopped at the limit
}

// Number returns the count for state, which is [states.Pending], [states.Held], [states.Retrying],
// [states.Dead] or [states.InWithdrawal].
func (o *Overview) Number(state states.State) states.Number {
	counts := map[states.State]int64{states.Pending: o.Pending, states.Held: o.Held, states.Retrying: o.Retrying, states.Dead: o.Dead, states.InWithdrawal: o.Withdrawn}
	return states.Number{N: counts[state], AtLeast: o.capped[state]}
}

// Grouped reports whether the outbox has a named group.
func (o *Overview) Grouped() bool {
	return slices.ContainsFunc(o.Groups, func(g Group) bool { return g.Name != "" })
}

// NobodyDelivers reports whether all groups are down, or there is none.
func (o *Overview) NobodyDelivers() bool {
	return !o.Standby && !slices.ContainsFunc(o.Groups, func(g Group) bool { return !g.isDown() })
}

// Unchecked is a note for operators that lists the problems which an [Overview] cannot detect.
const Unchecked = "Not checked here: the schema, privileges, bloat, old transactions and replication slots. " +
	"The command outbox doctor checks those."

// ProblemsAtMost limits how many events [Look] examines for each state and subscriber.
const ProblemsAtMost = states.Limit

// Verdict rates the health of an outbox, or of one of its groups, subscribers or workers.
type Verdict string

// The verdicts, from best to worst.
const (
	Well Verdict = "well" // Events are delivered normally.
	Warn Verdict = "warn" // Events are delivered, but something needs attention.
	Bad  Verdict = "bad"  // No events are delivered.
)

// Look checks the health of the outbox. It reads a bounded number of events, however large the
// table is.
//
// If a table stays locked against reads for about two seconds, Look returns an error that names the
// lock's holder. [ProblemOf] turns that error into a [Problem].
func Look(ctx context.Context, db transaction.DB) (_ *Overview, err error) {
	defer errtext.Wrap(&err, "read the outbox's status")
	var f *facts
	err = transaction.ReadUnlessLocked(ctx, db, func(ctx context.Context, q *eventsdb.Queries) error {
		f = newFacts()
		return readOverview(ctx, q, f)
	})
	if err != nil {
		return nil, err
	}

	// Look for incidents, such as lock waits, only after the transaction above has ended. Otherwise
	// a migration could be waiting for that transaction's own locks.
	f.Incidents, err = f.findIncidents(ctx, transaction.Queries(db))
	if err != nil {
		return nil, err
	}
	f.diagnose()
	return f.Overview, nil
}

// readOverview fills in f and its overview. It leaves the verdict and the problems to
// [facts.diagnose].
func readOverview(ctx context.Context, q *eventsdb.Queries, f *facts) error {
	o := f.Overview
	var r *states.Roster
	var server eventsdb.ServerStateRow
	var database eventsdb.SchemaThereRow
	var version int32
	err := batch.Do(ctx,
		batch.With(&r, states.ReadRoster, q),
		batch.Into(&server, q.ServerState),
		batch.Into(&database, q.SchemaThere),
		batch.Into(&version, q.SchemaVersion),
	)
	if err != nil {
		return err
	}
	o.At = server.Now.Time.UTC()
	o.Database = database.Database
	o.Standby = database.InRecovery
	o.SchemaVersion = int(version)
	o.SchemaNeeded = schema.Latest

	var types []eventsdb.OutboxType
	var partitions map[int64]int32
	err = batch.Do(ctx,
		batch.With(&f.Protection, o.readProtection, q),
		batch.With(&f.TwoPhase, o.readNotifyMode, q),
		func(ctx context.Context) (err error) {
			o.Groups, o.Workers, err = ReadGroups(ctx, r, o.At)
			if err != nil {
				return err
			}
			return o.addAwaited(ctx, q)
		},
		func(ctx context.Context) (err error) {
			o.Rates, err = readRates(ctx, q, o.At)
			return err
		},
		func(ctx context.Context) (err error) {
			o.Scheduled, err = CountScheduled(ctx, q, o.At)
			return err
		},
		func(ctx context.Context) (err error) {
			f.Counter, err = r.CountEvents(ctx, o.At, ProblemsAtMost, states.ForStatus)
			if err != nil {
				return fmt.Errorf("count events: %w", err)
			}
			return batch.Do(ctx,
				batch.Named("read the dead letters", f.readNewestDead),
				batch.Named("find the partitions of late events", batch.With(&partitions, o.partitionsOfLateEvents, f)),
			)
		},
		batch.Named("find the running replays", batch.Into(&f.Replayed, r.Replaying)),
		batch.Named("read the range of event ids", batch.Into(&f.IDs, q.EventIDRange)),
		batch.Named("check row-level security",
			batch.With(&f.RowSecurity, q.RowSecurity, eventsdb.RowSecurityParams{Commands: []string{"r"}, Workers: true})),
		batch.Named("read the event types", batch.Into(&types, q.EventTypes)),
	)
	if err != nil {
		return err
	}
	f.recordFailures(f.Failures...)
	o.setCounts(f)
	o.addSubscribers(f, types, partitions)
	return nil
}

// readNotifyMode sets Notify, and returns the value of [facts].TwoPhase.
func (o *Overview) readNotifyMode(ctx context.Context, q *eventsdb.Queries) (twoPhase bool, err error) {
	o.Notify, err = q.NotifyMode(ctx)
	if err != nil {
		return false, fmt.Errorf("read the notification mode: %w", err)
	}
	if o.Notify != "off" {
		return false, nil
	}
	defer errtext.Wrap(&err, "read the server's settings")
	settings, err := q.SchemaFacts(ctx)
	return settings.MaxPreparedTransactions > 0, err
}

// setCounts copies the event counts from f to the overview and its groups.
func (o *Overview) setCounts(f *facts) {
	t := &f.Total
	o.Pending = t.Pending
	o.Held = t.Held
	o.Retrying = t.Retrying
	o.Dead = t.Dead
	o.Withdrawn = f.withdrawnOf("")
	o.NextRetry = t.NextRetry.TimeOrNil()
	o.OldestAt = t.Oldest.TimeOrNil()

	o.capped = map[states.State]bool{
		states.Pending:      t.Capped,
		states.Held:         f.HeldCapped(),
		states.Retrying:     t.RetryingCapped,
		states.Dead:         t.DeadCapped,
		states.InWithdrawal: t.DeadCapped && o.Withdrawn > 0,
	}

	for i := range o.Groups {
		g := &o.Groups[i]
		if t := f.PerGroup[g.Name]; t != nil {
			g.Lacks = t.Backlog()
			g.OldestAt = t.Oldest.TimeOrNil()
			g.Dead = states.Number{N: t.Dead, AtLeast: t.DeadCapped}
			g.hasUnpublished = t.BlocksPublishedAt || f.Mirrored && t.Dead > 0
		}
	}
}
