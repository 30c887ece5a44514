package roster

import (
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/group/stops"
)

// progress is how far a giver or a taker has got with one event of a moved type.
type progress struct {
	subscriber            string
	readsBefore, readsNow bool       // a fetch selects the type, before and after the move
	unread                bool       // the subscriber's bit is not set
	owed                  bool       // it has an owed row
	failed, replayed      bool       // that row is a retry or dead letter, or an operator's request
	receipt               bool       // a transactional handler has committed, but no outcome is written
	subscribed            bool       // it had the type when it read the event; false if it never has
	served                bool       // it has received the event through an owed row
	request               uuid.UUID  // the replay or resend, if replayed is set
	stop                  stops.Stop // its own
}

// isOpen reports whether no outcome is written for an event that the subscriber wanted.
func (p progress) isOpen() bool     { return p.owed || p.unread && p.readsBefore }
func (p progress) isPending() bool  { return p.isOpen() && !p.receipt }
func (p progress) isHandled() bool  { return p.receipt || !p.isOpen() && p.hasHad() }
func (p progress) isReplayed() bool { return p.replayed && p.isPending() }

// hasHad reports whether the subscriber has received the event, even if it is to get it again.
func (p progress) hasHad() bool {
	wasRead := p.subscribed && (p.replayed || !p.isOpen()) && p.stop.State != stops.Discarded
	return p.receipt || p.served || wasRead
}

// edit is what a move writes for one subscriber and event.
type edit struct {
	mark        bool       // set the bit
	owe         bool       // add an owed row
	failureFrom string     // copy the attempts of this giver to that row
	finish      bool       // delete the owed row and the receipt
	ceded       bool       // note in the history that the subscriber has not handled the event, despite its bit
	inherited   bool       // note in the history that the event counts as handled by the subscriber
	request     uuid.UUID  // the replay or resend of the owed row, or nil for a first delivery
	stop        stops.Stop // replaces the subscriber's stop, unless it is zero
}

// edits holds one subscriber's edits, by event id.
type edits map[int64]edit

func (own edits) ids(test func(edit) bool) []int64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(own)), func(id int64) bool { return !test(own[id]) })
}

// movingEvent is an event with the progress of all givers and takers, by subscriber.
type movingEvent struct {
	eventType string
	progress  map[string]progress
}

// reassign decides who gets the events after the moves, and returns the edits by subscriber. In a
// merge, the giver's successes count as the taker's own.
func (list moves) reassign(events map[int64]movingEvent, merge bool) map[string]edits {
	all := make(map[string]edits)
	for _, m := range list {
		all[m.giver] = edits{}
		all[m.taker] = edits{}
	}
	for id, e := range events {
		giversOf := make(map[string][]progress)
		for _, m := range list {
			if m.types.Has(e.eventType) {
				giversOf[m.taker] = append(giversOf[m.taker], e.progress[m.giver])
			}
		}
		taken := make(map[string]bool) // by giver
		for name, givers := range giversOf {
			taker := e.progress[name]
			gets := taker.gets(givers)
			inherits := merge && slices.ContainsFunc(givers, progress.hasHad)
			change := taker.giveUp(inherits)
			if gets {
				change = taker.keep(givers)
				change.inherited = inherits && !taker.hasHad()
			}
			change.stop = taker.inheritedStop(givers, gets)
			all[name][id] = change
			for _, giver := range givers {
				taken[giver.subscriber] = taken[giver.subscriber] || gets || taker.isHandled()
			}
		}
		for name, isTaken := range taken {
			giver := e.progress[name]
			all[name][id] = giver.giveUp(false)
			if giver.isPending() && !isTaken { // Another giver's success does not serve this one.
				all[name][id] = giver.keep(nil)
			}
		}
	}
	return all
}

// gets reports whether a taker must handle the event. An event that it or one of its givers has
// handled stays handled, unless an operator has replayed it. It gets any other pending event.
func (p progress) gets(givers []progress) bool {
	all := append([]progress{p}, givers...)
	return isFirstDelivery(all) || slices.ContainsFunc(all, progress.isReplayed)
}

// isFirstDelivery reports whether one of the subscribers has yet to get an event that none has
// handled.
func isFirstDelivery(all []progress) bool {
	waits := func(p progress) bool { return p.isPending() && !p.replayed }
	return slices.ContainsFunc(all, waits) && !slices.ContainsFunc(all, progress.hasHad)
}

// keep leaves the event to the subscriber, with a giver's retry or dead letter. A giver that keeps
// an event gets it as a dead letter, which is delivered when the type returns.
func (p progress) keep(givers []progress) edit {
	all := append([]progress{p}, givers...)
	kept := edit{owe: true, mark: p.unread}
	if i := slices.IndexFunc(all, progress.isReplayed); i >= 0 && !isFirstDelivery(all) {
		kept.request = all[i].request
	}
	failed := slices.IndexFunc(all, func(other progress) bool { return other.stop.State == stops.Dead })
	if failed < 0 {
		failed = slices.IndexFunc(all, func(other progress) bool { return other.failed })
	}
	switch {
	case failed > 0:
		kept.failureFrom = all[failed].subscriber
	case p.unread && p.readsNow && kept.request == uuid.Nil:
		return edit{} // The normal fetch delivers the event.
	}
	return kept
}

// stopsByStrength orders the states of a stop from the weakest to the strongest.
var stopsByStrength = []stops.State{stops.Spared, stops.Barred, stops.Discarded, stops.Dead}

// inheritedStop returns the strongest stop of a taker and its givers, in the state that fits the
// taker's delivery. gets says whether it has one.
func (p progress) inheritedStop(givers []progress, gets bool) stops.Stop {
	all := append([]progress{p}, givers...)
	stop := slices.MaxFunc(all, func(a, b progress) int {
		return slices.Index(stopsByStrength, a.stop.State) - slices.Index(stopsByStrength, b.stop.State)
	}).stop
	switch {
	case !stop.Applies(), gets && stop.State == stops.Dead:
		return stop
	case gets && isFirstDelivery(all):
		return stop.As(stops.Spared)
	case gets, stop.State == stops.Barred, slices.ContainsFunc(all, progress.hasHad):
		return stop.As(stops.Barred)
	}
	return stop.As(stops.Discarded)
}

// giveUp makes sure that the subscriber does not get the event.
func (p progress) giveUp(inherits bool) edit {
	inherited := inherits && !p.isHandled() || (p.receipt || p.served) && !p.subscribed
	lacks := p.isPending() && !p.replayed || p.stop.State == stops.Discarded
	given := edit{
		mark:      p.unread && (p.readsBefore || p.readsNow),
		finish:    p.owed || p.receipt,
		inherited: inherited,
		ceded:     !inherited && lacks,
	}
	if p.stop.Withholds() {
		given.stop = p.stop.As(stops.Barred)
	}
	return given
}
