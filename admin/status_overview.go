package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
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

	// Pending and Held count events by their state. Retrying and Dead count an event for each
	// subscriber that failed it. [Overview.Number] also says whether counting stopped.
	Pending, Held, Retrying, Dead int64
	NextRetry                     *time.Time
	// OldestAt is when the oldest event occurred that a subscriber lacks; nil: there is none.
	OldestAt *time.Time
	// Due, OldestPending and OldestPendingAge are as in [Backlog].
	Due, OldestPending int64
	OldestPendingAge   time.Duration

	Subscribers []SubscriberStatus
	Workers     Workers
	Rates       *Rates
	Groups      []Group
	Scheduled   Scheduled

	capped map[State]bool
}

// Number returns how many events are pending, held, retrying or dead.
func (o *Overview) Number(state State) Number {
	return Number{map[State]int64{Pending: o.Pending, Held: o.Held, Retrying: o.Retrying, Dead: o.Dead}[state], o.capped[state]}
}

// Grouped reports whether the outbox has a named group.
func (o *Overview) Grouped() bool {
	return slices.ContainsFunc(o.Groups, func(g Group) bool { return g.Name != "" })
}

// Unchecked names the troubles that an [Overview] cannot see.
const Unchecked = "Not checked here: the schema, privileges, bloat, old transactions and replication slots. The command outbox doctor checks those."

// ProblemsAtMost is how many events of each state and subscriber [Look] looks at.
const ProblemsAtMost = 10_000

// Verdict says how an outbox is.
type Verdict string

// The verdicts.
const (
	Well Verdict = "well" // everything is delivered
	Warn Verdict = "warn" // events are delivered, and something needs a look
	Bad  Verdict = "bad"  // no event is delivered
)

// Look returns an overview. It reads a bounded number of events, however large the table is.
//
// If a table stays locked against reads for about two seconds, Look returns an error that names the
// holder: see [ProblemOf].
func Look(ctx context.Context, db DB) (o *Overview, err error) {
	defer wrapError(&err, "read the outbox's status")
	var f *statusFacts
	err = readUnlessLocked(ctx, db, func(q *eventsdb.Queries) (err error) {
		f = &statusFacts{failures: make(map[Part]failedDelivery), heldBehind: make(map[Part]int64)}
		o, err = readOverview(ctx, q, f)
		return err
	})
	if err != nil {
		return nil, err
	}
	// This follows the snapshot, whose own locks could be the ones that a migration waits for.
	f.incidents, err = o.findIncidents(ctx, queries(db), f)
	if err != nil {
		return nil, err
	}
	o.diagnose(f)
	return o, nil
}

// inSnapshot runs do in a transaction that sees one state of the database. A transaction of the
// caller's stays as it is.
func inSnapshot(ctx context.Context, db DB, fn func(pgx.Tx) error) error {
	return pgsession.Within(ctx, db, pgsession.Snapshot, fn)
}

// statusFacts are what the overview is made of.
type statusFacts struct {
	*backlogCounter
	failures map[Part]failedDelivery
	heldBehind    map[Part]int64 // how many events wait for each failure
	dead    []eventsdb.DeadEventsRow
	ids     eventsdb.EventIDRangeRow
	types   []eventsdb.OutboxType
	rowSecurity  []eventsdb.RowSecurityRow // tables of which this role or a worker may not see all rows

	incidents []*incident.Incident
	twoPhase  bool // notifications are off, and the server allows two-phase commit, which needs that
}

func readOverview(ctx context.Context, q *eventsdb.Queries, f *statusFacts) (*Overview, error) {
	r, err := readRoster(ctx, q)
	if err != nil {
		return nil, err
	}
	server, err := q.ServerState(ctx)
	if err != nil {
		return nil, err
	}
	o := &Overview{At: server.Now.Time.UTC(), SchemaNeeded: schema.Latest}
	database, err := q.SchemaThere(ctx)
	if err != nil {
		return nil, err
	}
	version, err := q.SchemaVersion(ctx)
	if err != nil {
		return nil, err
	}
	o.Database = database.Database
	o.Standby = database.InRecovery
	o.SchemaVersion = int(version)
	o.Notify, err = q.NotifyMode(ctx)
	if err != nil {
		return nil, fmt.Errorf("look at the trigger: %w", err)
	}
	if o.Notify == "off" {
		settings, err := q.SchemaFacts(ctx)
		if err != nil {
			return nil, fmt.Errorf("read the server's settings: %w", err)
		}
		f.twoPhase = settings.MaxPreparedTransactions > 0
	}
	o.Groups, o.Workers, err = r.readGroups(ctx)
	if err != nil {
		return nil, err
	}
	for i := range o.Groups {
		o.Groups[i].Awaited, err = readAwaited(ctx, q, o.Groups[i].Name)
		if err != nil {
			return nil, err
		}
	}
	o.Rates, err = readRates(ctx, q, o.At)
	if err != nil {
		return nil, err
	}
	o.Scheduled, err = countScheduled(ctx, q, o.At)
	if err != nil {
		return nil, err
	}
	f.backlogCounter, err = r.countEvents(ctx, o.At, ProblemsAtMost, f.recordFailures)
	if err != nil {
		return nil, fmt.Errorf("count events: %w", err)
	}
	if err := f.read(ctx, q); err != nil {
		return nil, err
	}
	o.setCounts(f)
	if err := o.addSubscribers(ctx, f); err != nil {
		return nil, err
	}
	return o, nil
}

// recordFailures takes in for whom an event fails, and which failures hold it up.
func (f *statusFacts) recordFailures(s *eventState) {
	var blockers []Part
	for _, l := range s.outstanding {
		switch blocker := l.part(l.Behind); {
		case l.State == Retrying:
			f.recordFailure(s, l)
		case l.Held && !slices.Contains(blockers, blocker):
			blockers = append(blockers, blocker)
			f.heldBehind[blocker]++
		}
	}
}

func (f *statusFacts) read(ctx context.Context, q *eventsdb.Queries) (err error) {
	f.dead, err = q.DeadEvents(ctx, ProblemsAtMost+1)
	if err != nil {
		return fmt.Errorf("read the dead letters: %w", err)
	}
	f.ids, err = q.EventIDRange(ctx)
	if err != nil {
		return fmt.Errorf("look for an event: %w", err)
	}
	f.rowSecurity, err = q.RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}, Workers: true})
	if err != nil {
		return fmt.Errorf("look at row-level security: %w", err)
	}
	f.types, err = q.EventTypes(ctx)
	if err != nil {
		return fmt.Errorf("read the event types: %w", err)
	}
	return nil
}

// setCounts fills in how many events subscribers lack, in all and by group.
func (o *Overview) setCounts(f *statusFacts) {
	t := &f.total
	o.Pending = t.pending
	o.Held = t.held
	o.Retrying = t.retrying
	o.Dead = t.dead
	o.NextRetry = t.nextRetry.timeOrNil()
	o.OldestAt = t.oldest.timeOrNil()
	o.Due = t.due
	o.OldestPending = t.firstPending.id
	o.OldestPendingAge = t.firstPending.age(o.At)
	o.capped = map[State]bool{Pending: t.capped, Held: t.capped && f.hasRowInRetry, Retrying: t.retryingCapped, Dead: t.deadCapped}
	for _, of := range f.subscribers {
		o.capped[Held] = o.capped[Held] || of.capped && of.retrying > 0
	}
	for i := range o.Groups {
		if g, t := &o.Groups[i], f.groups[o.Groups[i].Name]; t != nil {
			g.Lacks = t.backlog()
			g.OldestAt = t.oldest.timeOrNil()
			g.Dead = Number{t.dead, t.deadCapped}
			g.hasUnpublished = t.blocksPublishedAt
		}
	}
}

// oneLine returns the first words of an error.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
