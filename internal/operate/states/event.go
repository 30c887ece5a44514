// Package states derives the states of events, and finds and counts events by their state.
//
// The state of an event is derived from three tables. Start reading at [Derived].
//
//   - events.outbox holds the events. Its retry columns mirror the owed rows, unless they hold the
//     failures of row readers: see db/schema/07_retry_columns.sql.
//   - events.outbox_mark holds marks: one bit per subscriber and event. It is set once the
//     subscriber has handled, skipped or failed the event.
//   - events.outbox_owed holds owed rows: the retries, dead letters and replays of individual
//     subscribers. An onward row is an owed row that also covers the aggregate's later events.
//
// The examples in event_test.go are the specification. notation_test.go explains how to read them.
package states

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Event is a row of events.outbox, together with its delivery state. This package leaves
// AggregateKey, Attempts and AttemptsLeft to package inspect, also in LackedBy.
type Event struct {
	// ID is the row's primary key. Handlers and receivers also see inspect.Detail.PublicID.
	ID int64 `json:"id"`
	// State summarises the event's deliveries.
	State State `json:"state"`
	// AggregateType and AggregateID identify the entity that the event is about.
	AggregateType string    `json:"aggregate_type"`
	AggregateID   uuid.UUID `json:"aggregate_id"`
	// AggregateKey is the publisher's own key for the aggregate, such as "17", if it gave one.
	AggregateKey string `json:"aggregate_key,omitempty"`
	// EventType says what happened, such as "OrderPaid".
	EventType string `json:"event_type"`
	// Payload is the JSON envelope with the event's data and metadata. Only inspect.Show sets it.
	Payload json.RawMessage `json:"payload,omitempty"`
	// OccurredAt is when the event occurred. It is zero if the column is infinite.
	OccurredAt time.Time `json:"occurred_at"`
	// PublishedAt is when the event was marked as published, or nil. See also
	// inspect.Detail.Delivered.
	PublishedAt *time.Time `json:"published_at"`
	// Attempts is the number of failed attempts. With several subscribers, it is the highest number
	// among them. For a dead letter, also a retried one, it counts only the attempts in the
	// history, which a crash can leave incomplete.
	Attempts int `json:"attempts"`
	// AttemptsLeft is as in [Delivery]. It is set only if LackedBy is empty.
	AttemptsLeft int `json:"attempts_left,omitempty"`
	// RetryCount is the column retry_count. It is at least 10 for a dead letter, however many
	// attempts were made.
	RetryCount int `json:"retry_count"`
	// LastError is the column last_error: the error of the worst failure, which may have ended.
	LastError string `json:"last_error"`
	// NextRetryAt is the time of the next attempt according to events.outbox, or nil if none is
	// scheduled there. The retries of individual subscribers are in LackedBy.
	NextRetryAt *time.Time `json:"next_retry_at"`
	// BlockedBy is the id of the earlier event of the aggregate that blocks this one, or 0.
	BlockedBy int64 `json:"blocked_by"`
	// LackedBy lists the subscribers that have yet to receive the event, each with its own state
	// and error. It is empty if the fields above apply to all subscribers. inspect.List includes only
	// the entries that match its filter.
	LackedBy []Delivery `json:"lacked_by,omitempty"`
	// Withdrawal is as in [Delivery]. It is set only if LackedBy is empty.
	Withdrawal *Withdrawal `json:"withdrawal,omitempty"`
}

// Aggregate returns the name of the event's aggregate, such as "order/17", in the form that
// inspect.Filter.SetAggregate accepts.
func (e Event) Aggregate() string {
	return e.AggregateType + "/" + cmp.Or(e.AggregateKey, e.AggregateID.String())
}

// WithoutMirror returns e without the error and the retry time of its row, unless they describe one
// of its deliveries. Otherwise they can belong to a subscriber that a filter has left out, or to a
// failure that has ended.
func WithoutMirror(e Event) Event {
	fromEventRow := func(l Delivery) bool { return l.FromEventRow }
	if len(e.LackedBy) > 0 && !slices.ContainsFunc(e.LackedBy, fromEventRow) {
		e.LastError = ""
		e.NextRetryAt = nil
	}
	return e
}

// Derived is an event together with its delivery state for each subscriber. No column stores
// that state, so it is derived here for all lists. The query CountDeliveries applies the same rules
// on the server, for counts.
//
// A delivery to a subscriber is outstanding in three cases (see db/schema/07_progress.sql):
//
//   - The subscriber wants the event's type and has not marked the event. A mark is the
//     subscriber's bit for the event in events.outbox_mark.
//   - The delivery has an owed row: a retry, dead letter or replay in events.outbox_owed.
//   - An earlier event of the aggregate has an onward row: an owed row that also covers all later
//     events of the aggregate.
//
// rule:pending
type Derived struct {
	Event
	// Outstanding holds the deliveries that have not succeeded yet, sorted by subscriber. An entry
	// with FromEventRow and an empty Subscriber stands for the event as a whole.
	Outstanding []Delivery
	// DoneBy names the subscribers of the event's type that have no outstanding delivery.
	DoneBy []string
	// UnmarkedBy names the subscribers that have yet to mark the event, whether or not they want
	// its type.
	UnmarkedBy []string
	// Stops holds what operators have stopped.
	Stops stops.Event
	// uniform is true if the row in events.outbox describes the state of all subscribers, so that
	// Event.LackedBy can stay empty.
	uniform bool
}

func (s *Derived) aggregateRef() aggregate.Ref {
	return aggregate.Ref{Type: s.AggregateType, ID: s.AggregateID}
}

// bySubscriber is a map key that pairs a subscriber's name with a second key.
type bySubscriber[K comparable] struct {
	subscriber string
	key        K
}

// stateInputs holds the database rows from which the states of a batch of events are derived.
type stateInputs struct {
	// owed holds the owed rows of the events.
	owed map[Part]eventsdb.OwedOfRow
	// firstOwed holds each subscriber's earliest owed row in each aggregate, excluding dead
	// letters.
	firstOwed map[bySubscriber[aggregate.Ref]]eventsdb.FirstOwedInRow
	// firstInRetry holds the id of each aggregate's earliest event that is retrying according to
	// events.outbox.
	firstInRetry map[aggregate.Ref]int64
	// marks is keyed by subscriber and block number.
	marks map[bySubscriber[int64]]bitmap
	// wanted has an entry for each subscriber and each event type that it subscribes to.
	wanted map[bySubscriber[string]]bool
	// stops is keyed by event.
	stops map[int64]stops.Event
}

func newStateInputs() *stateInputs {
	return &stateInputs{
		owed:         make(map[Part]eventsdb.OwedOfRow),
		firstOwed:    make(map[bySubscriber[aggregate.Ref]]eventsdb.FirstOwedInRow),
		firstInRetry: make(map[aggregate.Ref]int64),
		marks:        make(map[bySubscriber[int64]]bitmap),
		wanted:       make(map[bySubscriber[string]]bool),
	}
}

// bitmap holds a subscriber's marks for one block of ids. A nil bitmap has no bit set.
type bitmap []byte

func (b bitmap) isSet(id int64) bool {
	offset := id & (idrange.BlockSize - 1)
	return b != nil && b[offset/8]&(0x80>>(offset%8)) != 0
}

// readBatchSize limits how many events are held in memory at a time.
const readBatchSize = 2000

// ForEachState calls visit with the state of each given event, in ascending id order. It skips ids
// that do not exist.
func (r *Roster) ForEachState(ctx context.Context, ids []int64, withPayloads bool, visit func(*Derived)) error {
	for chunk := range slices.Chunk(SortedUnique(ids), readBatchSize) {
		rows, inputs, err := r.readStateInputs(ctx, chunk, withPayloads)
		if err != nil {
			return err
		}
		for i := range rows {
			visit(r.deriveState(&rows[i], inputs))
		}
	}
	return nil
}

// readStateInputs loads events, and everything that [Roster.deriveState] needs for them.
func (r *Roster) readStateInputs(ctx context.Context, ids []int64, withPayloads bool) (rows []eventsdb.EventsByIDRow, _ *stateInputs, _ error) {
	inputs := newStateInputs()
	readEvents := func(ctx context.Context) (err error) {
		rows, err = r.Queries.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: ids, Payloads: withPayloads})
		if err != nil {
			return err
		}
		return batch.Do(ctx,
			func(ctx context.Context) error { return r.readWanted(ctx, rows, inputs) },
			func(ctx context.Context) error { return r.readBlockers(ctx, rows, inputs) },
			func(ctx context.Context) error { return r.readMarks(ctx, ids, inputs) },
		)
	}
	readOwed := func(ctx context.Context) error {
		owed, err := r.Queries.OwedOf(ctx, eventsdb.OwedOfParams{Ids: ids, Subscribers: namesOf(r.Members)})
		for _, w := range owed {
			inputs.owed[Part{w.OutboxID, w.Subscriber}] = w
		}
		return err
	}
	readStops := func(ctx context.Context) error {
		stopped, err := stops.ReadWithOperators(ctx, r.Queries, ids)
		inputs.stops = stopped.Events
		return err
	}
	if err := batch.Do(ctx, readEvents, readOwed, readStops); err != nil {
		return nil, nil, err
	}
	return rows, inputs, r.readMarks(ctx, slices.Collect(maps.Values(inputs.firstInRetry)), inputs)
}

// readWanted loads which subscribers want the types of rows.
func (r *Roster) readWanted(ctx context.Context, rows []eventsdb.EventsByIDRow, inputs *stateInputs) error {
	types := make(map[string]bool)
	for i := range rows {
		types[rows[i].EventType] = true
	}
	wanted, err := r.Queries.SubscribersOfTypes(ctx, slices.Sorted(maps.Keys(types)))
	for _, w := range wanted {
		inputs.wanted[bySubscriber[string]{w.Name, w.EventType}] = true
	}
	return err
}

// readMarks loads the subscribers' bits for the given events.
func (r *Roster) readMarks(ctx context.Context, ids []int64, inputs *stateInputs) error {
	if len(ids) == 0 {
		return nil
	}
	var blocks []int64
	for _, id := range ids {
		blocks = append(blocks, id>>idrange.BlockBits)
	}
	marks, err := r.Queries.MarksInBlocks(ctx, SortedUnique(blocks))
	for _, m := range marks {
		inputs.marks[bySubscriber[int64]{m.Name, m.Block}] = m.Bits.Bytes
	}
	return err
}

// readBlockers loads the earliest owed row and the earliest retrying event of each aggregate in
// rows. An aggregate's events are delivered in order, so these block the later ones.
func (r *Roster) readBlockers(ctx context.Context, rows []eventsdb.EventsByIDRow, inputs *stateInputs) error {
	var params eventsdb.FirstOwedInParams
	seen := make(map[aggregate.Ref]bool, len(rows))
	for i := range rows {
		a := aggregate.Ref{Type: rows[i].AggregateType, ID: rows[i].AggregateID}
		if !seen[a] {
			seen[a] = true
			params.AggregateTypes = append(params.AggregateTypes, a.Type)
			params.AggregateIds = append(params.AggregateIds, a.ID)
		}
	}

	owing := r.MembersWhere(func(m *Member) bool { return m.Owed })
	if len(owing) > 0 {
		params.Subscribers = namesOf(owing)
		params.Replaying = namesOf(r.MembersWhere(func(m *Member) bool { return m.Onward }))
		first, err := r.Queries.FirstOwedIn(ctx, params)
		if err != nil {
			return err
		}
		for _, f := range first {
			inputs.firstOwed[bySubscriber[aggregate.Ref]{f.Subscriber, aggregate.Ref{Type: f.AggregateType, ID: f.AggregateID}}] = f
		}
	}

	if !r.hasRowInRetry {
		return nil
	}
	if r.firstInRetry == nil {
		first, err := r.Queries.FirstInRetry(ctx)
		if err != nil {
			return err
		}
		r.firstInRetry = make(map[aggregate.Ref]int64, len(first))
		for _, f := range first {
			r.firstInRetry[aggregate.Ref{Type: f.AggregateType, ID: f.AggregateID}] = f.ID
		}
	}
	for a := range seen {
		if id, ok := r.firstInRetry[a]; ok {
			inputs.firstInRetry[a] = id
		}
	}
	return nil
}

func (in *stateInputs) isMarked(m *Member, id int64) bool {
	return in.marks[bySubscriber[int64]{m.Name, id >> idrange.BlockBits}].isSet(id)
}

// deriveState computes the state of the event in row.
func (r *Roster) deriveState(row *eventsdb.EventsByIDRow, inputs *stateInputs) *Derived {
	s := &Derived{Event: Event{
		ID:            row.ID,
		AggregateType: row.AggregateType,
		AggregateID:   row.AggregateID,
		EventType:     row.EventType,
		Payload:       row.Payload,
		OccurredAt:    pgvalue.FiniteOrZero(row.OccurredAt),
		PublishedAt:   pgvalue.FiniteOrNil(row.PublishedAt),
		RetryCount:    int(row.RetryCount),
	}}
	s.Stops = inputs.stops[row.ID]
	if row.LastError != nil {
		s.LastError = *row.LastError
	}

	rowFailure := row.NextRetryAt
	if r.Mirrored {
		rowFailure = pgtype.Timestamptz{}
	}
	fromRow := s.rowDelivery(rowFailure, inputs)
	for _, m := range r.Members {
		s.addSubscriber(m, row.PublishedAt, fromRow, inputs)
	}

	// An unpublished event gets an entry for the event as a whole in two cases: no subscriber waits
	// for it, or its row holds a failure that no subscriber's entry shows. Neither applies if r is
	// restricted to a named group, because named groups ignore the retry columns of events.outbox.
	if !row.PublishedAt.Valid && !r.namedGroupOnly {
		s.NextRetryAt = pgvalue.FiniteOrNil(row.NextRetryAt)
		rowListed := slices.ContainsFunc(s.Outstanding, func(l Delivery) bool { return l.FromEventRow })
		hasUnlistedFailure := fromRow.State != Waiting && !rowListed
		if len(s.Outstanding) == 0 || hasUnlistedFailure {
			s.Outstanding = slices.Insert(s.Outstanding, 0, fromRow)
		}
	}

	for i := range s.Outstanding {
		s.Outstanding[i].noteWithdrawal(s.Stops)
	}

	differsFromRow := func(l Delivery) bool {
		othersAreDone := l.Subscriber != "" && len(s.DoneBy) > 0
		hasOwnState := l.fromOwedRow || l.State != fromRow.State || l.Behind != fromRow.Behind
		return hasOwnState || othersAreDone
	}
	s.uniform = !row.PublishedAt.Valid && !slices.ContainsFunc(s.Outstanding, differsFromRow)
	s.Event = s.eventFor(s.Outstanding)
	return s
}

// rowDelivery returns the delivery state that the retry columns in events.outbox describe. The
// result is meaningful only for an unpublished event.
func (s *Derived) rowDelivery(nextRetryAt pgtype.Timestamptz, inputs *stateInputs) Delivery {
	l := Delivery{State: Waiting, RetryCount: s.RetryCount, LastError: s.LastError, FromEventRow: true}
	switch {
	case nextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = Dead
		return l
	case nextRetryAt.Valid:
		l.State = Retrying
		l.NextRetryAt = pgvalue.FiniteOrNil(nextRetryAt)
	}
	if first, ok := inputs.firstInRetry[s.aggregateRef()]; ok && first < s.ID {
		l.Behind = first
		l.Held = true
	}
	return l
}

// addSubscriber derives the event's state for m, and records it in s. fromRow is the result of
// [Derived.rowDelivery].
func (s *Derived) addSubscriber(m *Member, publishedAt pgtype.Timestamptz, fromRow Delivery, inputs *stateInputs) {
	published := publishedAt.Valid
	wants := inputs.wanted[bySubscriber[string]{m.Name, s.EventType}]
	unmarked := m.needsMark(publishedAt) && !inputs.isMarked(m, s.ID)
	if unmarked {
		s.UnmarkedBy = append(s.UnmarkedBy, m.Name)
	}
	unprocessed := wants && unmarked

	owedRow, isOwed := inputs.owed[Part{s.ID, m.Name}]
	first, aggregateIsOwed := inputs.firstOwed[bySubscriber[aggregate.Ref]{m.Name, s.aggregateRef()}]
	followsOwedRow := aggregateIsOwed && first.OutboxID < s.ID
	followsOnwardRow := aggregateIsOwed && first.LacksAfter < s.ID
	// The types of an unregistered subscriber are unknown, so any published event counts.
	mayWant := wants || !m.Registered && published
	coveredByReplay := followsOnwardRow && mayWant && !s.Stops.Of(m.Name).Applies()

	l := Delivery{State: Waiting}
	switch {
	case isOwed:
		l = owedDelivery(owedRow)
	case unprocessed:
		rowApplies := m.usesEventRow() && !published
		rowFailed := fromRow.State != Waiting
		heldByEarlierRow := fromRow.Held && !inputs.isMarked(m, fromRow.Behind)
		if rowApplies && (rowFailed || heldByEarlierRow) {
			l = fromRow
		}
	case coveredByReplay:
		l.fromOwedRow = true
		l.Request.Valid = true
	default:
		if wants {
			s.DoneBy = append(s.DoneBy, m.Name)
		}
		return
	}

	// A dead letter waits for nothing, and a held delivery already names its blocker.
	if followsOwedRow && l.State != Dead && !l.Held {
		l.Behind = first.OutboxID
		l.Held = first.Failed
	}
	l.Subscriber = m.Name
	s.Outstanding = append(s.Outstanding, l)
}

// eventFor returns the summary of the event, restricted to deliveries. Its State is the worst
// of their states, or [Published] if deliveries is empty.
func (s *Derived) eventFor(deliveries []Delivery) Event {
	e := s.Event
	e.State = Published
	e.BlockedBy = 0
	e.LackedBy = nil
	e.Withdrawal = nil
	for _, l := range deliveries {
		e.State = worseState(e.State, l.Standing())
		if l.Held && e.BlockedBy == 0 {
			e.BlockedBy = l.Behind
		}
		if s.uniform {
			e.Withdrawal = cmp.Or(e.Withdrawal, l.Withdrawal)
		} else {
			e.LackedBy = append(e.LackedBy, l)
		}
	}
	if s.uniform && e.State == Waiting {
		e.State = Pending
	}
	return e
}

// OutstandingFor returns a copy of the outstanding deliveries to subscriber. For an empty
// subscriber, it returns all deliveries that count towards the event's state.
func (s *Derived) OutstandingFor(subscriber string) []Delivery {
	if subscriber == "" {
		return slices.Clone(s.Outstanding)
	}
	return slices.DeleteFunc(slices.Clone(s.Outstanding), func(l Delivery) bool {
		return l.Subscriber != subscriber
	})
}
