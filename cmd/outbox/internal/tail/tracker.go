package tail

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/event"
)

const (
	// outcomePatience is how long a new event waits for its outcome, so that most events have one
	// line.
	outcomePatience = 3 * tailInterval
	// mostFollowed is how many events are looked at again after they were shown. The oldest are
	// forgotten first.
	mostFollowed = 1000
	// rarestLook is the longest time between two looks at an event.
	rarestLook = 5 * time.Second
)

// sight is what one line of `outbox tail` shows: how far an event is, or one of several subscribers
// with it.
type sight struct {
	row        admin.Event  // with the state and the failure of the line
	subscriber string       // as shown; empty: the line is about the whole event
	at         time.Time    // when a change was seen; zero for a new event
	first      bool         // of the lines of this event, so that its data comes too
	event      *event.Event // of the first line, once it is read
}

// following are the events whose outcome can still change. It does not read anything itself.
type following map[int64]*followed

type followed struct {
	since time.Time         // when it was found
	due   time.Time         // when to look at it again
	old   bool              // it was there before, so that only a change is news
	said  map[string]string // how far it was, by subscriber
	shown bool
	late  bool // a subscriber lacked it after published_at, which therefore is not its end
}

// add begins to follow events, unless it does already.
func (f following) add(ids []int64, old bool, now time.Time) {
	for _, id := range ids {
		if f[id] == nil {
			f[id] = &followed{since: now, due: now, old: old, said: make(map[string]string)}
		}
	}
}

// due returns the events to look at now, in rising order.
func (f following) due(now time.Time) (ids []int64) {
	for id, e := range f {
		if !e.due.After(now) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// forget drops the oldest events that were shown, if there are too many.
func (f following) forget() {
	if len(f) <= mostFollowed {
		return
	}
	var shown []int64
	for id, e := range f {
		if len(e.said) > 0 {
			shown = append(shown, id)
		}
	}
	slices.Sort(shown)
	for _, id := range shown[:min(len(shown), len(f)-mostFollowed)] {
		delete(f, id)
	}
}

// see takes in how far the events with some ids are, and returns what is new and wanted. A new
// event without an outcome waits for patience. An event without a row was deleted, or does not
// match.
func (f following) see(ids []int64, rows []admin.Event, now time.Time, patience time.Duration, wants func(sight) bool) (news []sight) {
	for _, id := range ids {
		first := slices.IndexFunc(rows, func(r admin.Event) bool { return r.ID == id })
		if first < 0 {
			delete(f, id)
			continue
		}
		e := f[id]
		for _, s := range e.changes(rows[first], now, patience) {
			if !wants(s) {
				continue
			}
			if e.old || e.shown {
				s.at = now
			}
			s.first = !e.shown
			e.shown = true
			news = append(news, s)
		}
		e.due = now.Add(min(max(now.Sub(e.since)/4, tailInterval), rarestLook))
		if rows[first].State == admin.Published {
			delete(f, id) // done
		}
	}
	f.forget()
	return news
}

// changes returns the sights of an event that say something new.
func (e *followed) changes(row admin.Event, now time.Time, patience time.Duration) (changes []sight) {
	known := !e.old || len(e.said) > 0
	if e.late && row.State == admin.Published {
		row.PublishedAt = &now
	}
	sights := sightsOf(row)
	for _, s := range sights {
		what := fmt.Sprint(s.row.State, s.row.RetryCount, s.row.LastError)
		onItsWay := s.row.State == admin.Pending || s.row.State == admin.Waiting
		switch {
		case onItsWay && now.Sub(e.since) < patience && !e.old:
			continue
		case e.said[s.subscriber] != what && known:
			changes = append(changes, s)
		}
		e.said[s.subscriber] = what
	}
	e.late = e.late || len(row.LackedBy) > 0 && (row.PublishedAt != nil || sights[0].subscriber != "")
	maps.DeleteFunc(e.said, func(subscriber, _ string) bool {
		return !slices.ContainsFunc(sights, func(s sight) bool { return s.subscriber == subscriber })
	})
	return changes
}

// sightsOf returns a sight for each subscriber that has failed an event, or else one of the event.
func sightsOf(row admin.Event) (sights []sight) {
	for _, l := range row.LackedBy {
		if l.State != admin.Waiting {
			s := sight{row: row, subscriber: events.SubscriberLabel(l.Subscriber)}
			s.row.State = l.State
			s.row.RetryCount = l.RetryCount
			s.row.LastError = l.LastError
			s.row.NextRetryAt = l.NextRetryAt
			sights = append(sights, s)
		}
	}
	if len(sights) == 0 {
		return []sight{{row: row}}
	}
	return sights
}

// whose names the subscribers that a line is about; empty: all.
func (s sight) whose() string {
	if s.subscriber != "" {
		return s.subscriber
	}
	var names []string
	for _, l := range s.row.LackedBy {
		if l.Standing() == s.row.State {
			names = append(names, events.SubscriberLabel(l.Subscriber))
		}
	}
	return strings.Join(names, ", ")
}

// is reports whether a line is shown for a value of --state.
func (s sight) is(state admin.State) bool {
	switch state {
	case admin.Published:
		return s.row.PublishedAt != nil
	case admin.Pending:
		return s.row.State == admin.Pending || s.row.State == admin.Waiting || s.row.State == admin.Held
	}
	return s.row.State == state
}
