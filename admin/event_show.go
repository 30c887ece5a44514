package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/pgsession"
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
// While subscribers lack an event, its state is the worst of theirs: waiting, held, retrying or
// dead. That holds whether published_at is set or not.
const (
	Pending   State = "pending"   // never failed, and on its way; a Filter includes Waiting
	Held      State = "held"      // never failed, and waits for an earlier event of its aggregate that did
	Waiting   State = "waiting"   // pending for some subscribers only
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
	AggregateKey  string          `json:"aggregate_key,omitempty"` // the publisher's own, if it gave one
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
	// LackedBy has the subscribers that have yet to get the event. Its failures are then theirs. It
	// is empty if the fields above hold for all. From List it has only those that match the filter.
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
	// [CountAtMost]. It is only from Show.
	Behind       int64 `json:"behind,omitempty"`
	LaterWaiting int64 `json:"later_waiting,omitempty"`
	// Held says that the event Behind has failed.
	Held bool `json:"held,omitempty"`

	fromEventRow bool // the event's own row says all this
	fromOwedRow  bool // an owed row says it, of this event or an earlier one
}

// Standing returns the event's state for this subscriber: waiting, held, retrying or dead.
func (l Lack) Standing() State {
	if l.State == Waiting && l.Held {
		return Held
	}
	return l.State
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
	// LaterAtLeast says that counting stopped, so that each LaterWaiting is a lower bound.
	LaterAtLeast bool `json:"later_at_least,omitempty"`
	// Has names the subscribers of the event's type that do not lack it. They have handled it, began
	// after it, or did not want its type then: Outcomes says which. Lacks names those
	// that have yet to get it. KeptFor names the missing subscribers of the unnamed group that get it
	// if they return. They do not affect its state.
	Has     []string `json:"has,omitempty"`
	Lacks   []string `json:"lacks,omitempty"`
	KeptFor []string `json:"kept_for,omitempty"`
	// Stopped says why some of Lacks get no events now: "is missing", "is paused" or "has no worker".
	Stopped map[string]string `json:"stopped,omitempty"`
	// Outcomes says for each subscriber whether it has got the event, in the order of their names.
	Outcomes []Outcome `json:"outcomes,omitempty"`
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
	// Free says that the attempt did not count, because the receiver may have been at fault.
	Free bool `json:"free,omitempty"`
	// Stack is that of a panic. Only the last panic of each subscriber has it.
	Stack string `json:"stack,omitempty"`
}

// CountAtMost is where counts stop.
const CountAtMost = 100_000

// ErrNotFound is returned for an id that no event has.
var ErrNotFound = errors.New("no such event")

// Show returns all that the outbox knows of an event, or [ErrNotFound]. A payload that the server
// cannot send is left out.
func Show(ctx context.Context, db DB, id int64) (d *Detail, err error) {
	defer wrapError(&err, fmt.Sprintf("show event %d", id))
	for _, withPayload := range []bool{true, false} {
		err = withRoster(ctx, db, func(r *roster) (err error) {
			d, err = r.show(ctx, id, withPayload)
			return err
		})
		if !pgsession.Unsendable(err) {
			break
		}
	}
	return d, err
}

func (r *roster) show(ctx context.Context, id int64, withPayload bool) (*Detail, error) {
	facts, err := r.q.SchemaFacts(ctx)
	if err != nil {
		return nil, err
	}
	var s *eventState
	if err := r.forEachState(ctx, []int64{id}, withPayload, func(found *eventState) { s = found }); err != nil {
		return nil, err
	}
	if s == nil {
		return nil, ErrNotFound
	}
	envelope, _ := event.ParseEnvelope(s.Payload) // other payloads have no key
	s.AggregateKey = event.OwnKey(s.AggregateType, s.AggregateID, envelope.Metadata.AggregateKey)
	d := &Detail{Event: s.Event, PublicID: event.PublicID(facts.Namespace, id, s.OccurredAt)}
	if err := r.countLater(ctx, d); err != nil {
		return nil, err
	}
	if err := d.readHistory(ctx, r.q); err != nil {
		return nil, err
	}
	d.Has = slices.DeleteFunc(slices.Clone(s.doneBy), func(name string) bool { return d.GivenUp(name) })
	for _, l := range s.outstanding {
		if l.Subscriber != "" {
			d.Lacks = append(d.Lacks, l.Subscriber)
		}
	}
	for _, l := range s.keptFor {
		d.KeptFor = append(d.KeptFor, l.Subscriber)
	}
	d.Stopped, err = r.stopReasons(ctx, s.outstanding)
	if err != nil {
		return nil, err
	}
	d.Outcomes, err = r.outcomes(ctx, d, s)
	if err != nil {
		return nil, err
	}
	return d, d.readDeliveries(ctx, r.q)
}

// stopReasons says why the subscribers of some lacks get no events. Dead letters wait for no
// subscriber.
func (r *roster) stopReasons(ctx context.Context, deliveries []Lack) (map[string]string, error) {
	server, err := r.q.SchemaThere(ctx)
	if err != nil {
		return nil, err
	}
	reasons := make(map[string]string)
	for _, l := range deliveries {
		if l.Subscriber == "" || l.State == Dead {
			continue
		}
		switch m := r.member(l.Subscriber); {
		case m.missing:
			reasons[m.Name] = "is missing"
		case m.PausedAt.Valid:
			reasons[m.Name] = "is paused"
		case !m.Served && !server.InRecovery: // a standby does not see the workers
			reasons[m.Name] = "has no worker"
		}
	}
	return reasons, nil
}

// countLater counts the later events of the aggregate, and those that wait for the event.
func (r *roster) countLater(ctx context.Context, d *Detail) error {
	around, err := r.q.Surroundings(ctx, eventsdb.SurroundingsParams{ID: d.ID, Bound: CountAtMost})
	d.LaterWaiting, d.LaterPublished, d.LaterAtLeast = around.LaterWaiting, around.LaterPublished, around.LaterWaiting == CountAtMost
	if err != nil || !slices.ContainsFunc(d.LackedBy, func(l Lack) bool { return l.NextRetryAt != nil }) {
		return err
	}
	later, err := r.q.Neighbours(ctx, eventsdb.NeighboursParams{ID: d.ID, After: CountAtMost})
	if err != nil {
		return err
	}
	d.LaterWaiting = 0
	d.LaterAtLeast = len(later) > CountAtMost
	return r.forEachState(ctx, later, false, func(s *eventState) {
		held := false
		for i, own := range d.LackedBy {
			if s.ID != d.ID && own.NextRetryAt != nil && slices.ContainsFunc(s.outstanding, func(l Lack) bool { return l.Subscriber == own.Subscriber && l.State != Dead }) {
				d.LackedBy[i].LaterWaiting++
				held = held || own.State == Retrying
			}
		}
		if held {
			d.LaterWaiting++
		}
	})
}

// readHistory reads what happened to an event.
func (d *Detail) readHistory(ctx context.Context, q *eventsdb.Queries) error {
	failed, err := q.AttemptsOf(ctx, d.ID)
	if err != nil {
		return err
	}
	lastPanic := make(map[string]int) // by subscriber
	for i, f := range failed {
		took := time.Duration(f.TookUs) * time.Microsecond
		d.Failures = append(d.Failures, Failure{Subscriber: f.Subscriber, At: f.EndedAt.Time.UTC(), Took: took, Error: f.Error, Free: f.Free})
		if f.Stack != "" {
			lastPanic[f.Subscriber] = i
		}
	}
	for _, i := range lastPanic {
		d.Failures[i].Stack = failed[i].Stack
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
		attemptsOf := func(state State, retryCount int, subscriber string) (n int) {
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
		e.Attempts = attemptsOf(e.State, e.RetryCount, "")
		for j := range e.LackedBy {
			l := &e.LackedBy[j]
			l.Attempts = attemptsOf(l.State, l.RetryCount, l.Subscriber)
		}
	}
	return nil
}

// readEvents returns events in id order, and leaves out those that are gone. q is a transaction.
func readEvents(ctx context.Context, q *eventsdb.Queries, ids []int64, withPayloads bool) ([]Event, error) {
	r, err := readRoster(ctx, q)
	if err != nil {
		return nil, err
	}
	return r.readEvents(ctx, ids, withPayloads)
}

func (r *roster) readEvents(ctx context.Context, ids []int64, withPayloads bool) ([]Event, error) {
	events := make([]Event, 0, len(ids))
	if err := r.forEachState(ctx, ids, withPayloads, func(s *eventState) { events = append(events, s.Event) }); err != nil {
		return events, err
	}
	return events, addAggregateKeys(ctx, r.q, events)
}

func finiteOrZero(t pgtype.Timestamptz) time.Time {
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
	defer wrapError(&err, "read events")
	err = withRoster(ctx, db, func(r *roster) (err error) {
		events, err = r.readEvents(ctx, ids, false)
		return err
	})
	return events, err
}

// Delivered returns PublishedAt, or nil if a subscriber lacks the event or may have got it later.
// published_at does not wait for the retries of one of several subscribers, and their success is
// not written down.
func (d *Detail) Delivered() *time.Time {
	switch {
	case d.State != Published, d.RetryCount == 0 && len(d.Failures) > 0,
		slices.ContainsFunc(d.Failures, func(f Failure) bool { return f.Subscriber != d.Failures[0].Subscriber }),
		slices.ContainsFunc(d.Actions, func(a Action) bool { return a.Verb == VerbDiscard }):
		return nil
	}
	return d.PublishedAt
}
