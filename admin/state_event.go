package admin

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/admin/internal/aggregate"
	"github.com/outbox/outbox/admin/internal/pgvalue"
	"github.com/outbox/outbox/db/eventsdb"
)

// statesEvent is the part of an admin.Event that this package reads or derives.
type statesEvent struct {
	ID            int64
	State         statesState
	AggregateType string
	AggregateID   uuid.UUID
	EventType     string
	Payload       json.RawMessage
	OccurredAt    time.Time
	PublishedAt   *time.Time
	RetryCount    int
	LastError     string
	NextRetryAt   *time.Time
	BlockedBy     int64
	LackedBy      []statesDelivery
}

// eventState is an event together with its delivery state for each subscriber. No column stores
// that state, so it is derived here for all lists, counts and status reports.
//
// A delivery to a subscriber is outstanding in three cases (see db/schema/07_progress.sql):
//
//   - The subscriber wants the event's type and has not marked the event. A mark is the
//     subscriber's bit for the event in events.outbox_mark.
//   - The delivery has an owed row: a retry, dead letter or replay in events.outbox_owed.
//   - An earlier event of the aggregate has an onward row: an owed row that also covers all later
//     events of the aggregate.
type eventState struct {
	statesEvent
	// outstanding holds the deliveries that have not succeeded yet, sorted by subscriber. An entry
	// with fromEventRow and an empty Subscriber stands for the event as a whole.
	outstanding []statesDelivery
	// keptFor holds the deliveries to subscribers that have left the unnamed group, and that will
	// receive the event if they return. These deliveries do not affect the event's state.
	keptFor []statesDelivery
	// doneBy names the subscribers of the event's type that have no outstanding delivery.
	doneBy []string
	// unmarkedBy names the subscribers that have yet to mark the event, whether or not they want
	// its type.
	unmarkedBy []string
	// uniform is true if the row in events.outbox describes the state of all subscribers, so that
	// Event.LackedBy can stay empty.
	uniform bool
}

// bySubscriber is a map key that pairs a subscriber's name with a second key.
type bySubscriber[K comparable] struct {
	subscriber string
	key        K
}

// stateInputs holds the database rows from which the states of a batch of events are derived.
type stateInputs struct {
	// owed holds the owed rows of the events.
	owed map[statesPart]eventsdb.OwedOfRow
	// firstOwed holds each subscriber's earliest owed row in each aggregate, excluding dead
	// letters.
	firstOwed map[bySubscriber[aggregate.Ref]]eventsdb.FirstOwedInRow
	// firstInRetry holds the id of each aggregate's earliest event that is retrying according to
	// events.outbox.
	firstInRetry map[aggregate.Ref]int64
	// marks is keyed by subscriber and block number (id >> blockBits).
	marks map[bySubscriber[int64]]bitmap
	// wanted has an entry for each subscriber and each event type that it subscribes to.
	wanted map[bySubscriber[string]]eventsdb.SubscribersOfTypesRow
}

// blockBits is log2 of the block size. One row of events.outbox_mark covers a block of 1,024 ids.
const blockBits = 10

// bitmap holds a subscriber's marks for one block of ids. A nil bitmap has no bit set.
type bitmap []byte

func (b bitmap) isSet(id int64) bool {
	offset := id & (1<<blockBits - 1)
	return b != nil && b[offset/8]&(0x80>>(offset%8)) != 0
}

// readBatchSize limits how many events are held in memory at a time.
const readBatchSize = 2000

// forEachState calls visit with the state of each given event, in ascending id order. It skips ids
// that do not exist.
func (r *roster) forEachState(ctx context.Context, ids []int64, withPayloads bool, visit func(*eventState)) error {
	for batch := range slices.Chunk(sortedUnique(ids), readBatchSize) {
		rows, err := r.q.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: batch, Payloads: withPayloads})
		if err != nil {
			return err
		}
		inputs, err := r.readStateInputs(ctx, batch, rows)
		if err != nil {
			return err
		}
		for i := range rows {
			visit(r.deriveState(&rows[i], inputs))
		}
	}
	return nil
}

// readStateInputs loads everything that [roster.deriveState] needs for a batch of events.
func (r *roster) readStateInputs(ctx context.Context, ids []int64, rows []eventsdb.EventsByIDRow) (*stateInputs, error) {
	inputs := &stateInputs{
		owed:         make(map[statesPart]eventsdb.OwedOfRow),
		firstOwed:    make(map[bySubscriber[aggregate.Ref]]eventsdb.FirstOwedInRow),
		firstInRetry: make(map[aggregate.Ref]int64),
		marks:        make(map[bySubscriber[int64]]bitmap),
		wanted:       make(map[bySubscriber[string]]eventsdb.SubscribersOfTypesRow),
	}
	if err := r.readBlockers(ctx, rows, inputs); err != nil {
		return nil, err
	}

	owed, err := r.q.OwedOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, w := range owed {
		inputs.owed[statesPart{w.OutboxID, w.Subscriber}] = w
	}

	types := make(map[string]bool)
	blocks := make(map[int64]bool)
	for i := range rows {
		types[rows[i].EventType] = true
		blocks[rows[i].ID>>blockBits] = true
	}
	for _, id := range inputs.firstInRetry {
		blocks[id>>blockBits] = true
	}

	wanted, err := r.q.SubscribersOfTypes(ctx, slices.Collect(maps.Keys(types)))
	if err != nil {
		return nil, err
	}
	for _, w := range wanted {
		inputs.wanted[bySubscriber[string]{w.Name, w.EventType}] = w
	}

	marks, err := r.q.MarksInBlocks(ctx, slices.Collect(maps.Keys(blocks)))
	for _, m := range marks {
		inputs.marks[bySubscriber[int64]{m.Name, m.Block}] = m.Bits.Bytes
	}
	return inputs, err
}

// readBlockers loads the earliest owed row and the earliest retrying event of each aggregate in
// rows. An aggregate's events are delivered in order, so these block the later ones.
func (r *roster) readBlockers(ctx context.Context, rows []eventsdb.EventsByIDRow, inputs *stateInputs) error {
	var params eventsdb.FirstInRetryParams
	seen := make(map[aggregate.Ref]bool, len(rows))
	for i := range rows {
		a := aggregate.Ref{Type: rows[i].AggregateType, ID: rows[i].AggregateID}
		if !seen[a] {
			seen[a] = true
			params.AggregateTypes = append(params.AggregateTypes, a.Type)
			params.AggregateIds = append(params.AggregateIds, a.ID)
		}
	}

	for _, m := range r.membersWhere(func(m *member) bool { return m.Owed }) {
		first, err := r.q.FirstOwedIn(ctx, eventsdb.FirstOwedInParams{
			Subscriber:     m.Name,
			Onward:         m.Onward,
			AggregateTypes: params.AggregateTypes,
			AggregateIds:   params.AggregateIds,
		})
		if err != nil {
			return err
		}
		for _, f := range first {
			inputs.firstOwed[bySubscriber[aggregate.Ref]{m.Name, aggregate.Ref{Type: f.AggregateType, ID: f.AggregateID}}] = f
		}
	}

	if !r.hasRowInRetry {
		return nil
	}
	first, err := r.q.FirstInRetry(ctx, params)
	for _, f := range first {
		inputs.firstInRetry[aggregate.Ref{Type: f.AggregateType, ID: f.AggregateID}] = f.ID
	}
	return err
}

func (in *stateInputs) isMarked(m *member, id int64) bool {
	return in.marks[bySubscriber[int64]{m.Name, id >> blockBits}].isSet(id)
}

// deriveState computes the state of the event in row.
func (r *roster) deriveState(row *eventsdb.EventsByIDRow, inputs *stateInputs) *eventState {
	s := &eventState{statesEvent: statesEvent{
		ID:            row.ID,
		AggregateType: row.AggregateType,
		AggregateID:   row.AggregateID,
		EventType:     row.EventType,
		Payload:       row.Payload,
		OccurredAt:    pgvalue.FiniteOrZero(row.OccurredAt),
		PublishedAt:   pgvalue.FiniteOrNil(row.PublishedAt),
		RetryCount:    int(row.RetryCount),
	}}
	if row.LastError != nil {
		s.LastError = *row.LastError
	}

	fromRow := s.rowDelivery(row.NextRetryAt, inputs)
	for _, m := range r.members {
		s.addSubscriber(m, row.PublishedAt, fromRow, inputs)
	}

	// An unpublished event gets an entry for the event as a whole in two cases: no subscriber waits
	// for it, or its row holds a failure that no subscriber's entry shows. Neither applies if r is
	// restricted to a named group, because named groups ignore the retry columns of events.outbox.
	if !row.PublishedAt.Valid && !r.namedGroupOnly {
		s.NextRetryAt = fromRow.NextRetryAt
		rowListed := slices.ContainsFunc(s.outstanding, func(l statesDelivery) bool { return l.fromEventRow })
		if len(s.outstanding) == 0 || fromRow.State != statesWaiting && !rowListed {
			s.outstanding = slices.Insert(s.outstanding, 0, fromRow)
		}
	}

	differsFromRow := func(l statesDelivery) bool {
		othersAreDone := l.Subscriber != "" && len(s.doneBy) > 0
		return l.fromOwedRow || l.State != fromRow.State || l.Behind != fromRow.Behind || othersAreDone
	}
	s.uniform = !row.PublishedAt.Valid && !slices.ContainsFunc(s.outstanding, differsFromRow)
	s.statesEvent = s.eventFor(s.outstanding)
	return s
}

// rowDelivery returns the delivery state that the retry columns in events.outbox describe. The
// result is meaningful only for an unpublished event.
func (s *eventState) rowDelivery(nextRetryAt pgtype.Timestamptz, inputs *stateInputs) statesDelivery {
	l := statesDelivery{State: statesWaiting, RetryCount: s.RetryCount, LastError: s.LastError, fromEventRow: true}
	switch {
	case nextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = statesDead
		return l
	case nextRetryAt.Valid:
		l.State = statesRetrying
		l.NextRetryAt = pgvalue.FiniteOrNil(nextRetryAt)
	}
	if first, ok := inputs.firstInRetry[aggregate.Ref{Type: s.AggregateType, ID: s.AggregateID}]; ok && first < s.ID {
		l.Behind = first
		l.Held = true
	}
	return l
}

// addSubscriber derives the event's state for m, and records it in s. fromRow is the result of
// [eventState.rowDelivery].
func (s *eventState) addSubscriber(m *member, publishedAt pgtype.Timestamptz, fromRow statesDelivery, inputs *stateInputs) {
	subscribed, wants := inputs.wanted[bySubscriber[string]{m.Name, s.EventType}]
	// Workers built for schema version 15 register no types, so their subscribers appear to want
	// all of them. PassedOver means that such a worker delivered this type only to others.
	if publishedAt.Valid && subscribed.PassedOver {
		wants = false
	}
	unmarked := m.needsMark(publishedAt) && !inputs.isMarked(m, s.ID)
	if unmarked {
		s.unmarkedBy = append(s.unmarkedBy, m.Name)
	}

	owedRow, isOwed := inputs.owed[statesPart{s.ID, m.Name}]
	key := bySubscriber[aggregate.Ref]{m.Name, aggregate.Ref{Type: s.AggregateType, ID: s.AggregateID}}
	first, aggregateIsOwed := inputs.firstOwed[key]
	l := statesDelivery{State: statesWaiting}
	switch {
	case isOwed:
		l = owedDelivery(owedRow)
	case wants && unmarked && m.isFormer():
		s.keptFor = append(s.keptFor, statesDelivery{Subscriber: m.Name, State: statesWaiting})
		return
	case wants && unmarked:
		failedOrHeld := fromRow.State != statesWaiting || fromRow.Held && !inputs.isMarked(m, fromRow.Behind)
		if m.usesEventRow() && !publishedAt.Valid && failedOrHeld {
			l = fromRow
		}
	case aggregateIsOwed && first.LacksAfter < s.ID && (wants || !m.Registered && publishedAt.Valid):
		// The onward row of an earlier event covers this one.
		l.fromOwedRow = true
	default:
		if wants && !m.isFormer() {
			s.doneBy = append(s.doneBy, m.Name)
		}
		return
	}

	if aggregateIsOwed && first.OutboxID < s.ID && l.State != statesDead && !l.Held {
		l.Behind = first.OutboxID
		l.Held = first.Failed
	}
	l.Subscriber = m.Name
	s.outstanding = append(s.outstanding, l)
}

// eventFor returns the public view of the event, restricted to deliveries. Its State is the worst
// of their states, or [statesPublished] if deliveries is empty.
func (s *eventState) eventFor(deliveries []statesDelivery) statesEvent {
	e := s.statesEvent
	e.State = statesPublished
	e.BlockedBy = 0
	e.LackedBy = nil
	for _, l := range deliveries {
		e.State = worseState(e.State, l.Standing())
		if l.Held && e.BlockedBy == 0 {
			e.BlockedBy = l.Behind
		}
		if !s.uniform {
			e.LackedBy = append(e.LackedBy, l)
		}
	}
	if s.uniform && e.State == statesWaiting {
		e.State = statesPending
	}
	return e
}

// outstandingFor returns a copy of the outstanding deliveries to subscriber. For an empty
// subscriber, it returns all deliveries that count towards the event's state.
func (s *eventState) outstandingFor(subscriber string) []statesDelivery {
	if subscriber == "" {
		return slices.Clone(s.outstanding)
	}
	return slices.DeleteFunc(slices.Concat(s.outstanding, s.keptFor), func(l statesDelivery) bool {
		return l.Subscriber != subscriber
	})
}

// dueAt returns the earliest time at which a worker could attempt the delivery l. It returns the
// zero time if l is dead or waits behind an earlier event.
func (s *eventState) dueAt(l statesDelivery) time.Time {
	switch {
	case l.State == statesDead, l.Behind != 0:
		return time.Time{}
	case l.NextRetryAt != nil:
		return *l.NextRetryAt
	}
	return s.OccurredAt
}
