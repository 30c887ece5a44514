package actions

import (
	"cmp"
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/group/stops"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// stopBatch decides how the deliveries of one transaction are stopped.
type stopBatch struct {
	action    uuid.UUID
	roster    *states.Roster
	events    []*states.Derived
	named     map[int64][]string // the subscribers of the parts, by event
	stops     *stops.Set
	receivers map[int64][]string

	dead, ended, barred []states.Part
	owed                eventsdb.MakeDeadParams // the dead letters in events.outbox_owed
	inRow               []int64                 // those in events.outbox
}

// readStopBatch reads the events of p, which must be locked.
func readStopBatch(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, p partBatch) (b *stopBatch, err error) {
	b = &stopBatch{action: action, named: make(map[int64][]string)}
	for i, id := range p.Ids {
		b.named[id] = append(b.named[id], p.Subscribers[i])
	}
	b.roster, err = states.ReadRoster(ctx, q)
	if err != nil {
		return nil, err
	}
	b.events, err = b.roster.Stoppable(ctx, p.Ids)
	if err != nil {
		return nil, err
	}
	b.stops, err = stops.Read(ctx, q, p.Ids)
	if err != nil {
		return nil, err
	}
	b.receivers, err = roster.Receivers(ctx, q, p.Ids, b.stops)
	return b, err
}

// selected returns the deliveries of s that the parts name.
func (b *stopBatch) selected(s *states.Derived) []states.Delivery {
	return slices.DeleteFunc(slices.Clone(s.LackedBy), func(l states.Delivery) bool {
		return !slices.ContainsFunc(b.named[s.ID], l.IsNamedBy)
	})
}

func (b *stopBatch) hasReceived(s *states.Derived, subscriber string) bool {
	return slices.Contains(b.receivers[s.ID], subscriber)
}

// put stops an event for a subscriber. A new stop of the whole event spares the subscribers that
// have received the event or still wait for it.
func (b *stopBatch) put(s *states.Derived, subscriber string, stop stops.Stop) {
	name := states.StopName(subscriber)
	if name == stops.Whole && !b.stops.Events[s.ID][name].Applies() {
		spared := slices.Clone(b.receivers[s.ID])
		for _, l := range s.LackedBy {
			spared = append(spared, states.StopName(l.Subscriber))
		}
		for _, other := range spared {
			if _, has := b.stops.Events[s.ID][other]; !has {
				b.stops.Put(s.ID, other, stop.As(stops.Spared))
			}
		}
	}
	b.stops.Put(s.ID, name, stop)
}

// stop stops the deliveries in p.
func (o WithdrawOptions) stop(ctx context.Context, q *eventsdb.Queries, action uuid.UUID, p partBatch) (*stopBatch, error) {
	if err := lockToStop(ctx, q, p); err != nil {
		return nil, err
	}
	b, err := readStopBatch(ctx, q, action, p)
	if err != nil {
		return nil, err
	}
	receipts, err := q.ReceiptsAmong(ctx, p.Ids)
	if err != nil {
		return nil, err
	}
	for _, s := range b.events {
		// With a receipt, the handler has committed, and only its outcome is missing.
		o.stopEvent(b, s, slices.DeleteFunc(b.selected(s), func(l states.Delivery) bool {
			hasReceipt := slices.Contains(receipts, eventsdb.EventsOutboxReceipt{OutboxID: s.ID, Subscriber: l.Subscriber})
			return !l.CanBeStopped() && o.State != states.InReplay || hasReceipt && l.State != states.Dead
		}))
	}
	return b, b.write(ctx, q)
}

// stopEvent decides about the given deliveries of s.
func (o WithdrawOptions) stopEvent(b *stopBatch, s *states.Derived, deliveries []states.Delivery) {
	barred := stops.Stop{State: stops.Barred, Action: b.action}
	var whole stops.Stop
	for _, l := range deliveries {
		isRepeat := l.Request.Valid && b.hasReceived(s, l.Subscriber)
		switch {
		case o.passes && (l.State == states.Dead || l.State == states.Waiting && l.Subscriber == ""):
		case o.State == states.InReplay:
			if l.Request.Valid {
				b.ended = append(b.ended, l.Part(s.ID))
			}
			if l.Request.Valid && l.Withdrawal != nil {
				b.put(s, l.Subscriber, stops.Stop{State: stops.Barred, Action: l.Withdrawal.Action})
			}
		case isRepeat && !o.passes:
			b.ended = append(b.ended, l.Part(s.ID))
			b.put(s, l.Subscriber, barred)
			whole = cmp.Or(whole, barred)
		default:
			b.makeDead(s, l, isRepeat)
			whole = barred.As(stops.Dead)
		}
	}

	if o.State == states.All {
		for _, name := range b.named[s.ID] {
			isSettled := !slices.ContainsFunc(deliveries, func(l states.Delivery) bool { return l.IsNamedBy(name) })
			if isSettled && (name == "" && o.Everyone || name != "" && !b.stops.Events[s.ID].Of(name).Applies()) {
				b.barred = append(b.barred, states.Part{Event: s.ID, Subscriber: name})
				whole = cmp.Or(whole, barred)
				if name != "" {
					b.put(s, name, barred)
				}
			}
		}
	}
	if !o.Everyone || !whole.Applies() {
		return
	}
	if !b.stops.Events[s.ID][stops.Whole].Withholds() {
		b.put(s, stops.Whole, whole)
	}
	for name, stop := range b.stops.Events[s.ID] {
		if o.State == states.All && !stop.Applies() {
			b.stops.Put(s.ID, name, barred)
		}
	}
}

// makeDead turns l into a stopped dead letter. Unless it is a repeat, its undo is a first delivery.
func (b *stopBatch) makeDead(s *states.Derived, l states.Delivery, isRepeat bool) {
	b.put(s, l.Subscriber, stops.Stop{State: stops.Dead, Action: b.action})
	if b.roster.FailsInRow(s, l) {
		if !slices.Contains(b.inRow, s.ID) {
			b.inRow = append(b.inRow, s.ID)
			b.dead = append(b.dead, states.Part{Event: s.ID})
		}
		return
	}
	var request uuid.UUID
	if isRepeat {
		request = cmp.Or(l.Request.UUID, b.action)
	}
	b.dead = append(b.dead, states.Part{Event: s.ID, Subscriber: l.Subscriber})
	b.owed.Ids = append(b.owed.Ids, s.ID)
	b.owed.Subscribers = append(b.owed.Subscribers, l.Subscriber)
	b.owed.Requests = append(b.owed.Requests, request)
}

// write stores what [WithdrawOptions.stopEvent] has decided, and tells the workers.
func (b *stopBatch) write(ctx context.Context, q *eventsdb.Queries) error {
	changed := batchOf(slices.Concat(b.dead, b.ended))
	if slices.ContainsFunc(b.roster.Members, func(m *states.Member) bool { return m.Onward }) {
		if err := q.ExpandPast(ctx, eventsdb.ExpandPastParams(changed)); err != nil {
			return err
		}
	}
	if len(b.ended) > 0 {
		if err := q.DeleteRequested(ctx, eventsdb.DeleteRequestedParams(batchOf(b.ended))); err != nil {
			return err
		}
	}
	if len(b.inRow) > 0 {
		if err := q.PassEvents(ctx, b.inRow); err != nil {
			return err
		}
	}
	if len(b.owed.Ids) > 0 {
		b.owed.Unwanted = roster.Unwanted
		if err := q.MakeDead(ctx, b.owed); err != nil {
			return err
		}
	}
	if err := b.stops.Store(ctx, q); err != nil {
		return err
	}
	return q.AnnouncePass(ctx, changed.Subscribers)
}

// lockToStop keeps deploys and workers from changing the deliveries of p.
func lockToStop(ctx context.Context, q *eventsdb.Queries, p partBatch) error {
	if err := q.HoldRoster(ctx, pgnames.RosterLock); err != nil {
		return err
	}
	if err := q.TuneLookups(ctx); err != nil {
		return err
	}
	if err := q.LockEvents(ctx, p.Ids); err != nil {
		return err
	}
	for complete := false; !complete; {
		var err error
		complete, err = q.LockOnward(ctx, eventsdb.LockOnwardParams(p))
		if err != nil {
			return err
		}
	}
	if err := q.LockParts(ctx, eventsdb.LockPartsParams(p)); err != nil {
		return err
	}
	return q.LockFlags(ctx, eventsdb.LockFlagsParams(p))
}
