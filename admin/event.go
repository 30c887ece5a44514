package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pgsession"
)

// DB is a *pgxpool.Pool, a *pgx.Conn or a pgx.Tx.
type DB interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	Begin(ctx context.Context) (pgx.Tx, error)
}

// State is where an event stands.
type State string

// The states of an event, and two that stand for several in a [Filter].
//
// With several subscribers an event is published as soon as nobody has to wait for it. If some of
// them still lack it, its state is the worst of theirs: waiting, retrying or dead.
const (
	Pending   State = "pending"   // never failed, and on its way; in a Filter also to a single subscriber
	Held      State = "held"      // never failed, and waits for an earlier event of its aggregate that did
	Waiting   State = "waiting"   // a subscriber lacks it, and has not failed
	Retrying  State = "retrying"  // failed, and will be tried again at NextRetryAt
	Dead      State = "dead"      // failed for good
	Published State = "published" // in a Filter also if a subscriber still lacks it

	Unpublished State = "unpublished" // pending, held, waiting, retrying or dead
	All         State = "all"
)

// States are all states that a [Filter] can have.
var States = []State{Unpublished, Pending, Held, Waiting, Retrying, Dead, Published, All}

// Event is a row of the outbox.
type Event struct {
	ID            int64           `json:"id"`
	State         State           `json:"state"`
	AggregateType string          `json:"aggregate_type"`
	AggregateID   uuid.UUID       `json:"aggregate_id"`
	EventType     string          `json:"event_type"`
	Payload       json.RawMessage `json:"payload,omitempty"` // the envelope; only from Show
	OccurredAt    time.Time       `json:"occurred_at"`       // zero if the row says infinity
	PublishedAt   *time.Time      `json:"published_at"`
	// Attempts is how many attempts have failed, of a published event those of the subscriber that
	// needed most. 0 for a dead letter: nobody wrote them down. RetryCount is the column, which is
	// at least 10 for a dead letter.
	Attempts    int        `json:"attempts"`
	RetryCount  int        `json:"retry_count"`
	LastError   string     `json:"last_error"`
	NextRetryAt *time.Time `json:"next_retry_at"` // nil unless State is Retrying
	// BlockedBy is the earlier event of the aggregate that this one waits for; 0: none.
	BlockedBy int64 `json:"blocked_by"`
	// LackedBy has the subscribers that have yet to get a published event. Its failures are then
	// theirs. From List it has only those that match the filter.
	LackedBy []Lack `json:"lacked_by,omitempty"`
	// Deliveries has the subscribers that have finished with an event that failed in part. Only
	// from Show.
	//
	// Deprecated: Use LackedBy.
	Deliveries []Delivery `json:"deliveries,omitempty"`
}

// Lack says why one of several subscribers has yet to get an event.
type Lack struct {
	Subscriber  string     `json:"subscriber"` // empty: nobody subscribes to the event's type
	State       State      `json:"state"`      // waiting, retrying or dead
	Attempts    int        `json:"attempts"`   // as of [Event]
	RetryCount  int        `json:"retry_count"`
	LastError   string     `json:"last_error"`
	NextRetryAt *time.Time `json:"next_retry_at"` // nil for a dead letter
	// Behind is the earlier event of the aggregate that the subscriber has to get first; 0: none.
	// LaterWaiting counts the later events that it gets only after this one, and stops at
	// [CountAtMost]. Both are only from Show.
	Behind       int64 `json:"behind,omitempty"`
	LaterWaiting int64 `json:"later_waiting,omitempty"`
}

// Detail is all that the outbox knows of an event.
type Detail struct {
	Event
	// PublicID is the id that handlers and receivers see.
	PublicID uuid.UUID `json:"public_id"`
	// LaterWaiting counts later events of the aggregate that are pending or retrying: this event
	// blocks them while it is retrying. LaterPublished counts those that were published. Both stop
	// at [CountAtMost].
	LaterWaiting   int64 `json:"later_waiting"`
	LaterPublished int64 `json:"later_published"`
	// Failures are the attempts that failed, and Actions what operators did to the event.
	Failures []Failure `json:"failures"`
	Actions  []Action  `json:"actions"`
}

// Failure is an attempt that failed.
type Failure struct {
	Subscriber string        `json:"subscriber"`
	At         time.Time     `json:"at"` // its end
	Took       time.Duration `json:"took_ns"`
	Error      string        `json:"error"`
}

// CountAtMost is where counts stop.
const CountAtMost = 100_000

// ErrNotFound is returned for an id that no event has.
var ErrNotFound = errors.New("no such event")

// Show returns all that the outbox knows of an event, or [ErrNotFound]. A payload that the server
// cannot send is left out.
func Show(ctx context.Context, db DB, id int64) (d *Detail, err error) {
	defer wrap(&err, fmt.Sprintf("show event %d", id))
	for _, payload := range []bool{true, false} {
		err = within(ctx, db, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
			d, err = show(ctx, q, id, payload)
			return err
		})
		if !pgsession.Unsendable(err) {
			break
		}
	}
	return d, err
}

func show(ctx context.Context, q *eventsdb.Queries, id int64, payload bool) (*Detail, error) {
	facts, err := q.SchemaFacts(ctx)
	if err != nil {
		return nil, err
	}
	events, err := read(ctx, q, []int64{id}, payload)
	if err != nil {
		return nil, err
	}
	if len(events) == 0 {
		return nil, ErrNotFound
	}
	d := &Detail{Event: events[0]}
	d.PublicID = event.PublicID(facts.Namespace, d.ID, d.OccurredAt)
	if err := q.TuneLookups(ctx); err != nil {
		return nil, err
	}
	around, err := q.Surroundings(ctx, eventsdb.SurroundingsParams{ID: id, Bound: CountAtMost})
	if err != nil {
		return nil, err
	}
	d.LaterWaiting, d.LaterPublished = around.LaterWaiting, around.LaterPublished
	lacking, err := q.Lacking(ctx, eventsdb.LackingParams{ID: id, Bound: CountAtMost})
	if err != nil {
		return nil, err
	}
	var lackedBy []Lack
	for _, l := range lacking {
		lack := lackOf(eventsdb.OwedOfRow{Subscriber: l.Subscriber, RetryCount: l.RetryCount, LastError: l.LastError, NextRetryAt: l.NextRetryAt})
		lack.Behind, lack.LaterWaiting = l.Behind, l.LaterWaiting
		lackedBy = append(lackedBy, lack)
	}
	slices.SortFunc(lackedBy, func(a, b Lack) int { return strings.Compare(a.Subscriber, b.Subscriber) })
	d.lack(lackedBy)
	if err := d.readHistory(ctx, q); err != nil {
		return nil, err
	}
	return d, d.readDeliveries(ctx, q)
}

// readHistory reads what happened to an event.
func (d *Detail) readHistory(ctx context.Context, q *eventsdb.Queries) error {
	failed, err := q.AttemptsOf(ctx, d.ID)
	if err != nil {
		return err
	}
	for _, f := range failed {
		d.Failures = append(d.Failures, Failure{f.Subscriber, f.EndedAt.Time.UTC(), time.Duration(f.TookUs) * time.Microsecond, f.Error})
	}
	actions, err := q.ActionsOn(ctx, d.ID)
	if err != nil {
		return err
	}
	for _, a := range actions {
		d.Actions = append(d.Actions, Action{Verb: Verb(a.Verb), By: a.Operator, At: a.DoneAt.Time.UTC(), About: a.About, Subscribers: a.Subscribers})
	}
	one := []Event{d.Event}
	err = countAttempts(ctx, q, one)
	d.Event = one[0]
	return err
}

// countAttempts fills in how many attempts have failed. Those from before they were written down
// are in the column retry_count, which says nothing for a dead letter.
func countAttempts(ctx context.Context, q *eventsdb.Queries, events []Event) error {
	var failed []int64
	for i := range events {
		if e := &events[i]; e.RetryCount > 0 || len(e.LackedBy) > 0 {
			failed = append(failed, e.ID)
		}
	}
	if len(failed) == 0 {
		return nil
	}
	rows, err := q.CountAttempts(ctx, failed)
	if err != nil {
		return err
	}
	for i := range events {
		e := &events[i]
		best := func(state State, retryCount int, subscriber string) (n int) {
			for _, r := range rows {
				if r.OutboxID == e.ID && (subscriber == "" || subscriber == r.Subscriber) {
					n = max(n, int(r.Failed))
				}
			}
			if n == 0 && state != Dead {
				n = retryCount
			}
			return n
		}
		e.Attempts = best(e.State, e.RetryCount, "")
		for j := range e.LackedBy {
			l := &e.LackedBy[j]
			l.Attempts = best(l.State, l.RetryCount, l.Subscriber)
		}
	}
	return nil
}

// lack says which subscribers have yet to get an event.
func (e *Event) lack(by []Lack) {
	e.LackedBy = by
	if e.State != Published {
		return
	}
	for _, worst := range []State{Dead, Retrying, Waiting} {
		if slices.ContainsFunc(by, func(l Lack) bool { return l.State == worst }) {
			e.State = worst
			return
		}
	}
}

// lacksOf returns what subscribers lack, by event.
func lacksOf(rows []eventsdb.OwedOfRow) map[int64][]Lack {
	lacks := make(map[int64][]Lack)
	for _, r := range rows {
		lacks[r.OutboxID] = append(lacks[r.OutboxID], lackOf(r))
	}
	return lacks
}

func lackOf(r eventsdb.OwedOfRow) Lack {
	l := Lack{Subscriber: r.Subscriber, State: Waiting, RetryCount: int(r.RetryCount), NextRetryAt: finiteOrNil(r.NextRetryAt)}
	switch {
	case r.NextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = Dead
	case r.RetryCount > 0 || r.LastError != nil:
		l.State = Retrying
	}
	if r.LastError != nil {
		l.LastError = *r.LastError
	}
	return l
}

// read returns events in id order, and leaves out those that are gone.
func read(ctx context.Context, q *eventsdb.Queries, ids []int64, payloads bool) ([]Event, error) {
	rows, err := q.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: ids, Payloads: payloads})
	if err != nil {
		return nil, err
	}
	events := make([]Event, len(rows))
	for i, r := range rows {
		events[i] = Event{
			ID: r.ID, State: stateOf(r.PublishedAt, r.NextRetryAt), AggregateType: r.AggregateType, AggregateID: r.AggregateID,
			EventType: r.EventType, Payload: r.Payload, OccurredAt: finite(r.OccurredAt), PublishedAt: finiteOrNil(r.PublishedAt),
			RetryCount: int(r.RetryCount),
		}
		if events[i].State == Retrying {
			events[i].NextRetryAt = finiteOrNil(r.NextRetryAt)
		}
		if r.LastError != nil {
			events[i].LastError = *r.LastError
		}
	}
	return events, holdUp(ctx, q, events)
}

// holdUp says which pending events wait for an earlier one.
func holdUp(ctx context.Context, q *eventsdb.Queries, events []Event) error {
	var unpublished []int64
	for i := range events {
		if events[i].State == Pending || events[i].State == Retrying {
			unpublished = append(unpublished, events[i].ID)
		}
	}
	if len(unpublished) == 0 {
		return nil
	}
	rows, err := q.BlockersOf(ctx, unpublished)
	for _, r := range rows {
		at, _ := slices.BinarySearchFunc(events, r.ID, func(e Event, id int64) int { return cmp.Compare(e.ID, id) })
		if events[at].BlockedBy = r.BlockedBy; events[at].State == Pending {
			events[at].State = Held
		}
	}
	return err
}

func stateOf(publishedAt, nextRetryAt pgtype.Timestamptz) State {
	switch {
	case publishedAt.Valid:
		return Published
	case !nextRetryAt.Valid:
		return Pending
	case nextRetryAt.InfinityModifier == pgtype.Infinity:
		return Dead
	}
	return Retrying
}

func finite(t pgtype.Timestamptz) time.Time {
	if t.InfinityModifier != pgtype.Finite {
		return time.Time{}
	}
	return t.Time.UTC()
}

func finiteOrNil(t pgtype.Timestamptz) *time.Time {
	if !t.Valid || t.InfinityModifier != pgtype.Finite {
		return nil
	}
	at := t.Time.UTC()
	return &at
}

// Read returns the events with some ids, in the order of their ids, without payloads. It leaves out
// those that are gone.
func Read(ctx context.Context, db DB, ids []int64) (events []Event, err error) {
	defer wrap(&err, "read events")
	q := queries(db)
	if events, err = read(ctx, q, unique(ids), false); err != nil {
		return nil, err
	}
	owed, err := q.OwedOf(ctx, ids)
	lacks := lacksOf(owed)
	for i := range events {
		events[i].lack(lacks[events[i].ID])
	}
	return events, err
}
