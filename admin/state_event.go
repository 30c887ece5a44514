package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// standing is an event, with who has it and who lacks it. Every state that operators see comes from
// here. migrations/00016_groups.sql defines when a subscriber lacks an event.
type standing struct {
	Event
	// lacks is sorted by name. A lack without a name and with inRow stands for the event itself.
	lacks []Lack
	// kept has the former subscribers that get the event if they return. They do not affect its state.
	kept []Lack
	has  []string
	// unread has the subscribers whose bit is not set yet, whether they want the event or not.
	unread []string
	// whole says that the event's own row tells how all subscribers stand.
	whole bool
}

// bySubscriber is the key of a fact about one subscriber.
type bySubscriber[K comparable] struct {
	subscriber string
	key        K
}

// evidence is what the database says about some events.
type evidence struct {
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

func (b bitmap) has(id int64) bool {
	at := id & (1<<blockBits - 1)
	return b != nil && b[at/8]&(0x80>>(at%8)) != 0
}

// readAtOnce is how many events are in memory while many are looked at.
const readAtOnce = 2000

// each visits the events with some ids in rising order, and leaves out those that are gone.
func (r *roster) each(ctx context.Context, ids []int64, payloads bool, visit func(*standing)) error {
	for some := range slices.Chunk(unique(ids), readAtOnce) {
		rows, err := r.q.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: some, Payloads: payloads})
		if err != nil {
			return err
		}
		v, err := r.gather(ctx, some, rows)
		if err != nil {
			return err
		}
		for i := range rows {
			visit(r.stand(&rows[i], v))
		}
	}
	return nil
}

func (r *roster) gather(ctx context.Context, ids []int64, rows []eventsdb.EventsByIDRow) (*evidence, error) {
	v := &evidence{
		owed: make(map[Part]eventsdb.OwedOfRow), firstOwed: make(map[bySubscriber[aggregate]]eventsdb.FirstOwedInRow), firstInRetry: make(map[aggregate]int64),
		marks: make(map[bySubscriber[int64]]bitmap), wanted: make(map[bySubscriber[string]]eventsdb.SubscribersOfTypesRow),
	}
	if err := r.gatherBlockers(ctx, rows, v); err != nil {
		return nil, err
	}
	owed, err := r.q.OwedOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, w := range owed {
		v.owed[Part{w.OutboxID, w.Subscriber}] = w
	}
	types := make(map[string]bool)
	blocks := make(map[int64]bool)
	for i := range rows {
		types[rows[i].EventType] = true
		blocks[rows[i].ID>>blockBits] = true
	}
	for _, id := range v.firstInRetry {
		blocks[id>>blockBits] = true
	}
	wanted, err := r.q.SubscribersOfTypes(ctx, slices.Collect(maps.Keys(types)))
	if err != nil {
		return nil, err
	}
	for _, w := range wanted {
		v.wanted[bySubscriber[string]{w.Name, w.EventType}] = w
	}
	marks, err := r.q.MarksInBlocks(ctx, slices.Collect(maps.Keys(blocks)))
	for _, m := range marks {
		v.marks[bySubscriber[int64]{m.Name, m.Block}] = m.Bits.Bytes
	}
	return v, err
}

// gatherBlockers finds the events that come first in the aggregates of some events.
func (r *roster) gatherBlockers(ctx context.Context, rows []eventsdb.EventsByIDRow, v *evidence) error {
	var of eventsdb.FirstInRetryParams
	seen := make(map[aggregate]bool, len(rows))
	for i := range rows {
		a := aggregate{rows[i].AggregateType, rows[i].AggregateID}
		if !seen[a] {
			seen[a] = true
			of.AggregateTypes = append(of.AggregateTypes, a.kind)
			of.AggregateIds = append(of.AggregateIds, a.id)
		}
	}
	for _, m := range r.where(func(m *member) bool { return m.Owed }) {
		first, err := r.q.FirstOwedIn(ctx, eventsdb.FirstOwedInParams{Subscriber: m.Name, Onward: m.Onward, AggregateTypes: of.AggregateTypes, AggregateIds: of.AggregateIds})
		if err != nil {
			return err
		}
		for _, f := range first {
			v.firstOwed[bySubscriber[aggregate]{m.Name, aggregate{f.AggregateType, f.AggregateID}}] = f
		}
	}
	if !r.inRetry {
		return nil
	}
	first, err := r.q.FirstInRetry(ctx, of)
	for _, f := range first {
		v.firstInRetry[aggregate{f.AggregateType, f.AggregateID}] = f.ID
	}
	return err
}

func (v *evidence) marked(m *member, id int64) bool {
	return v.marks[bySubscriber[int64]{m.Name, id >> blockBits}].has(id)
}

// stand works out how an event stands.
func (r *roster) stand(row *eventsdb.EventsByIDRow, v *evidence) *standing {
	s := &standing{Event: Event{
		ID: row.ID, AggregateType: row.AggregateType, AggregateID: row.AggregateID, EventType: row.EventType, Payload: row.Payload,
		OccurredAt: finite(row.OccurredAt), PublishedAt: finiteOrNil(row.PublishedAt), RetryCount: int(row.RetryCount),
	}}
	if row.LastError != nil {
		s.LastError = *row.LastError
	}
	own := s.ownLack(row.NextRetryAt, v)
	for _, m := range r.members {
		s.add(m, row.PublishedAt, own, v)
	}
	if !row.PublishedAt.Valid && !r.named {
		s.NextRetryAt = own.NextRetryAt
		if len(s.lacks) == 0 || own.State != Waiting && !slices.ContainsFunc(s.lacks, func(l Lack) bool { return l.inRow }) {
			s.lacks = slices.Insert(s.lacks, 0, own)
		}
	}
	s.whole = !row.PublishedAt.Valid && !slices.ContainsFunc(s.lacks, func(l Lack) bool {
		return l.owed || l.State != own.State || l.Behind != own.Behind || l.Subscriber != "" && len(s.has) > 0
	})
	s.Event = s.with(s.lacks)
	return s
}

// ownLack returns what the row of an unpublished event says.
func (s *standing) ownLack(next pgtype.Timestamptz, v *evidence) Lack {
	l := Lack{State: Waiting, RetryCount: s.RetryCount, LastError: s.LastError, inRow: true}
	switch {
	case next.InfinityModifier == pgtype.Infinity:
		l.State = Dead
		return l
	case next.Valid:
		l.State = Retrying
		l.NextRetryAt = finiteOrNil(next)
	}
	if first, is := v.firstInRetry[aggregate{s.AggregateType, s.AggregateID}]; is && first < s.ID {
		l.Behind = first
		l.Held = true
	}
	return l
}

// add works out how the event stands for one subscriber.
func (s *standing) add(m *member, publishedAt pgtype.Timestamptz, own Lack, v *evidence) {
	interest, wants := v.wanted[bySubscriber[string]{m.Name, s.EventType}]
	wants = wants && !(publishedAt.Valid && interest.PassedOver)
	unread := m.covers(publishedAt) && !v.marked(m, s.ID)
	if unread {
		s.unread = append(s.unread, m.Name)
	}
	first, behind := v.firstOwed[bySubscriber[aggregate]{m.Name, aggregate{s.AggregateType, s.AggregateID}}]
	l := Lack{State: Waiting}
	switch w, owed := v.owed[Part{s.ID, m.Name}]; {
	case owed:
		l = lackOf(w)
	case wants && unread && m.former():
		s.kept = append(s.kept, Lack{Subscriber: m.Name, State: Waiting})
		return
	case wants && unread:
		if m.obeysRow() && !publishedAt.Valid && (own.State != Waiting || own.Held && !v.marked(m, own.Behind)) {
			l = own
		}
	case behind && first.LacksAfter < s.ID && (wants || !m.Registered && publishedAt.Valid):
		l.owed = true
	default:
		if wants && !m.former() {
			s.has = append(s.has, m.Name)
		}
		return
	}
	if behind && first.OutboxID < s.ID && l.State != Dead && !l.Held {
		l.Behind = first.OutboxID
		l.Held = first.Failed
	}
	l.Subscriber = m.Name
	s.lacks = append(s.lacks, l)
}

func lackOf(r eventsdb.OwedOfRow) Lack {
	l := Lack{Subscriber: r.Subscriber, State: Waiting, RetryCount: int(r.RetryCount), NextRetryAt: finiteOrNil(r.NextRetryAt), owed: true}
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

// worsening has the states of a lack, the worst last.
var worsening = []State{Waiting, Held, Retrying, Dead}

func worse(a, b State) State {
	if slices.Index(worsening, b) > slices.Index(worsening, a) {
		return b
	}
	return a
}

// with returns the event as it stands for the subscribers of some lacks: in their worst state.
func (s *standing) with(lacks []Lack) Event {
	e := s.Event
	e.State = Published
	e.BlockedBy = 0
	e.LackedBy = nil
	for _, l := range lacks {
		e.State = worse(e.State, l.Standing())
		if l.Held && e.BlockedBy == 0 {
			e.BlockedBy = l.Behind
		}
		if !s.whole {
			l.owed = false // so that callers can compare a Lack with one of their own
			e.LackedBy = append(e.LackedBy, l)
		}
	}
	if s.whole && e.State == Waiting {
		e.State = Pending
	}
	return e
}

// of returns the lack of one subscriber, or with "" all lacks that count for the event's state.
func (s *standing) of(subscriber string) []Lack {
	if subscriber == "" {
		return slices.Clone(s.lacks)
	}
	return slices.DeleteFunc(slices.Concat(s.lacks, s.kept), func(l Lack) bool { return l.Subscriber != subscriber })
}

// dueAt returns from when on a worker could have ended a lack; zero: it cannot.
func (s *standing) dueAt(l Lack) time.Time {
	switch {
	case l.State == Dead, l.Behind != 0:
		return time.Time{}
	case l.NextRetryAt != nil:
		return *l.NextRetryAt
	}
	return s.OccurredAt
}
