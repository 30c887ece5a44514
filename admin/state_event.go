package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// eventState is an event, with who has it and who lacks it. Every state that operators see comes from
// here. migrations/00016_groups.sql defines when a subscriber lacks an event.
type eventState struct {
	Event
	// outstanding is sorted by name. A lack without a name and with inRow stands for the event itself.
	outstanding []Lack
	// keptFor has the former subscribers that get the event if they return. They do not affect its state.
	keptFor []Lack
	doneBy  []string
	// unmarkedBy has the subscribers whose bit is not set yet, whether they want the event or not.
	unmarkedBy []string
	// uniform says that the event's own row tells how all subscribers stand.
	uniform bool
}

// bySubscriber is the key of a fact about one subscriber.
type bySubscriber[K comparable] struct {
	subscriber string
	key        K
}

// stateInputs is what the database says about some events.
type stateInputs struct {
	owed         map[Part]eventsdb.OwedOfRow
	firstOwed    map[bySubscriber[aggregate]]eventsdb.FirstOwedInRow
	firstInRetry map[aggregate]int64
	marks        map[bySubscriber[int64]]bitmap                          // by block
	wanted       map[bySubscriber[string]]eventsdb.SubscribersOfTypesRow // by event type
}

// blockBits is the binary logarithm of the number of ids in a row of events.outbox_mark.
const blockBits = 10

// bitmap has the bits of a block of ids; nil: none is set.
type bitmap []byte

func (b bitmap) isSet(id int64) bool {
	offset := id & (1<<blockBits - 1)
	return b != nil && b[offset/8]&(0x80>>(offset%8)) != 0
}

// readBatchSize is how many events are in memory while many are looked at.
const readBatchSize = 2000

// forEachState visits the events with some ids in rising order, and leaves out those that are gone.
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

func (r *roster) readStateInputs(ctx context.Context, ids []int64, rows []eventsdb.EventsByIDRow) (*stateInputs, error) {
	inputs := &stateInputs{
		owed: make(map[Part]eventsdb.OwedOfRow), firstOwed: make(map[bySubscriber[aggregate]]eventsdb.FirstOwedInRow), firstInRetry: make(map[aggregate]int64),
		marks: make(map[bySubscriber[int64]]bitmap), wanted: make(map[bySubscriber[string]]eventsdb.SubscribersOfTypesRow),
	}
	if err := r.readBlockers(ctx, rows, inputs); err != nil {
		return nil, err
	}
	owed, err := r.q.OwedOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, w := range owed {
		inputs.owed[Part{w.OutboxID, w.Subscriber}] = w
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

// readBlockers finds the events that come first in the aggregates of some events.
func (r *roster) readBlockers(ctx context.Context, rows []eventsdb.EventsByIDRow, inputs *stateInputs) error {
	var params eventsdb.FirstInRetryParams
	seen := make(map[aggregate]bool, len(rows))
	for i := range rows {
		a := aggregate{rows[i].AggregateType, rows[i].AggregateID}
		if !seen[a] {
			seen[a] = true
			params.AggregateTypes = append(params.AggregateTypes, a.typ)
			params.AggregateIds = append(params.AggregateIds, a.id)
		}
	}
	for _, m := range r.membersWhere(func(m *member) bool { return m.Owed }) {
		first, err := r.q.FirstOwedIn(ctx, eventsdb.FirstOwedInParams{Subscriber: m.Name, Onward: m.Onward, AggregateTypes: params.AggregateTypes, AggregateIds: params.AggregateIds})
		if err != nil {
			return err
		}
		for _, f := range first {
			inputs.firstOwed[bySubscriber[aggregate]{m.Name, aggregate{f.AggregateType, f.AggregateID}}] = f
		}
	}
	if !r.hasRowInRetry {
		return nil
	}
	first, err := r.q.FirstInRetry(ctx, params)
	for _, f := range first {
		inputs.firstInRetry[aggregate{f.AggregateType, f.AggregateID}] = f.ID
	}
	return err
}

func (in *stateInputs) isMarked(m *member, id int64) bool {
	return in.marks[bySubscriber[int64]{m.Name, id >> blockBits}].isSet(id)
}

// deriveState works out how an event stands.
func (r *roster) deriveState(row *eventsdb.EventsByIDRow, inputs *stateInputs) *eventState {
	s := &eventState{Event: Event{
		ID: row.ID, AggregateType: row.AggregateType, AggregateID: row.AggregateID, EventType: row.EventType, Payload: row.Payload,
		OccurredAt: finiteOrZero(row.OccurredAt), PublishedAt: finiteOrNil(row.PublishedAt), RetryCount: int(row.RetryCount),
	}}
	if row.LastError != nil {
		s.LastError = *row.LastError
	}
	fromRow := s.rowDelivery(row.NextRetryAt, inputs)
	for _, m := range r.members {
		s.addSubscriber(m, row.PublishedAt, fromRow, inputs)
	}
	if !row.PublishedAt.Valid && !r.namedGroupOnly {
		s.NextRetryAt = fromRow.NextRetryAt
		if len(s.outstanding) == 0 || fromRow.State != Waiting && !slices.ContainsFunc(s.outstanding, func(l Lack) bool { return l.fromEventRow }) {
			s.outstanding = slices.Insert(s.outstanding, 0, fromRow)
		}
	}
	s.uniform = !row.PublishedAt.Valid && !slices.ContainsFunc(s.outstanding, func(l Lack) bool {
		return l.fromOwedRow || l.State != fromRow.State || l.Behind != fromRow.Behind || l.Subscriber != "" && len(s.doneBy) > 0
	})
	s.Event = s.eventFor(s.outstanding)
	return s
}

// rowDelivery returns what the row of an unpublished event says.
func (s *eventState) rowDelivery(nextRetryAt pgtype.Timestamptz, inputs *stateInputs) Lack {
	l := Lack{State: Waiting, RetryCount: s.RetryCount, LastError: s.LastError, fromEventRow: true}
	switch {
	case nextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = Dead
		return l
	case nextRetryAt.Valid:
		l.State = Retrying
		l.NextRetryAt = finiteOrNil(nextRetryAt)
	}
	if first, ok := inputs.firstInRetry[aggregate{s.AggregateType, s.AggregateID}]; ok && first < s.ID {
		l.Behind = first
		l.Held = true
	}
	return l
}

// addSubscriber works out how the event stands for one subscriber.
func (s *eventState) addSubscriber(m *member, publishedAt pgtype.Timestamptz, fromRow Lack, inputs *stateInputs) {
	interest, wants := inputs.wanted[bySubscriber[string]{m.Name, s.EventType}]
	wants = wants && !(publishedAt.Valid && interest.PassedOver)
	unread := m.needsMark(publishedAt) && !inputs.isMarked(m, s.ID)
	if unread {
		s.unmarkedBy = append(s.unmarkedBy, m.Name)
	}
	first, behind := inputs.firstOwed[bySubscriber[aggregate]{m.Name, aggregate{s.AggregateType, s.AggregateID}}]
	l := Lack{State: Waiting}
	switch w, owed := inputs.owed[Part{s.ID, m.Name}]; {
	case owed:
		l = owedDelivery(w)
	case wants && unread && m.isFormer():
		s.keptFor = append(s.keptFor, Lack{Subscriber: m.Name, State: Waiting})
		return
	case wants && unread:
		if m.usesEventRow() && !publishedAt.Valid && (fromRow.State != Waiting || fromRow.Held && !inputs.isMarked(m, fromRow.Behind)) {
			l = fromRow
		}
	case behind && first.LacksAfter < s.ID && (wants || !m.Registered && publishedAt.Valid):
		l.fromOwedRow = true
	default:
		if wants && !m.isFormer() {
			s.doneBy = append(s.doneBy, m.Name)
		}
		return
	}
	if behind && first.OutboxID < s.ID && l.State != Dead && !l.Held {
		l.Behind = first.OutboxID
		l.Held = first.Failed
	}
	l.Subscriber = m.Name
	s.outstanding = append(s.outstanding, l)
}

func owedDelivery(row eventsdb.OwedOfRow) Lack {
	l := Lack{Subscriber: row.Subscriber, State: Waiting, RetryCount: int(row.RetryCount), NextRetryAt: finiteOrNil(row.NextRetryAt), fromOwedRow: true}
	switch {
	case row.NextRetryAt.InfinityModifier == pgtype.Infinity:
		l.State = Dead
	case row.RetryCount > 0 || row.LastError != nil:
		l.State = Retrying
	}
	if row.LastError != nil {
		l.LastError = *row.LastError
	}
	return l
}

// statesBySeverity has the states of a lack, the worst last.
var statesBySeverity = []State{Waiting, Held, Retrying, Dead}

func worseState(a, b State) State {
	if slices.Index(statesBySeverity, b) > slices.Index(statesBySeverity, a) {
		return b
	}
	return a
}

// eventFor returns the event as it stands for the subscribers of some lacks: in their worst state.
func (s *eventState) eventFor(deliveries []Lack) Event {
	e := s.Event
	e.State = Published
	e.BlockedBy = 0
	e.LackedBy = nil
	for _, l := range deliveries {
		e.State = worseState(e.State, l.Standing())
		if l.Held && e.BlockedBy == 0 {
			e.BlockedBy = l.Behind
		}
		if !s.uniform {
			l.fromOwedRow = false // so that callers can compare a Lack with one of their own
			e.LackedBy = append(e.LackedBy, l)
		}
	}
	if s.uniform && e.State == Waiting {
		e.State = Pending
	}
	return e
}

// outstandingFor returns the lack of one subscriber, or with "" all lacks that count for the event's state.
func (s *eventState) outstandingFor(subscriber string) []Lack {
	if subscriber == "" {
		return slices.Clone(s.outstanding)
	}
	return slices.DeleteFunc(slices.Concat(s.outstanding, s.keptFor), func(l Lack) bool { return l.Subscriber != subscriber })
}

// dueAt returns from when on a worker could have ended a lack; zero: it cannot.
func (s *eventState) dueAt(l Lack) time.Time {
	switch {
	case l.State == Dead, l.Behind != 0:
		return time.Time{}
	case l.NextRetryAt != nil:
		return *l.NextRetryAt
	}
	return s.OccurredAt
}
