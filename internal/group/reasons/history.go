package reasons

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// History says which of today's subscribers an entry of the operators' log is about.
type History struct{ timelines []timeline }

// Entry is the part of a logged delivery that decides whose it is today.
type Entry struct {
	// Name is the subscriber's name at that time. The empty name stands for those subscribers of
	// the unnamed group that had the type, of which there may be none.
	Name      string
	At        time.Time
	EventType string
}

// History reads the names and types that the subscribers have had.
func (l *Log) History(ctx context.Context) (*History, error) {
	if l.history != nil {
		return l.history, nil
	}
	access, err := l.readAccess(ctx)
	if err != nil || !access.ReadsHistory {
		return &History{}, err
	}
	rows, err := l.q.NamesAndTypes(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the history of subscriptions: %w", err)
	}
	l.history = newHistory(rows)
	return l.history, nil
}

func newHistory(rows []eventsdb.NamesAndTypesRow) *History {
	h := &History{}
	for _, row := range rows {
		i := slices.IndexFunc(h.timelines, func(t timeline) bool {
			return t[0].Subscriber == row.Subscriber && t[0].ForgottenAt.Time.Equal(row.ForgottenAt.Time)
		})
		if i < 0 {
			h.timelines = append(h.timelines, timeline{row})
			continue
		}
		h.timelines[i] = append(h.timelines[i], row)
	}
	return h
}

// ChangedSince reports whether a subscriber has been added, renamed, retyped or removed since then.
func (h *History) ChangedSince(at time.Time) bool {
	return slices.ContainsFunc(h.timelines, func(t timeline) bool {
		return t[len(t)-1].RecordedAt.Time.After(at) || t[0].ForgottenAt.Time.After(at)
	})
}

// IsEmpty reports whether the history is unavailable, or has never had a subscriber.
func (h *History) IsEmpty() bool { return len(h.timelines) == 0 }

// Subscribers returns the names of today's subscribers.
func (h *History) Subscribers() (names []string) {
	for _, t := range h.timelines {
		if !t[0].ForgottenAt.Valid {
			names = append(names, t[0].Subscriber)
		}
	}
	return names
}

// IsUnnamed reports whether a subscriber belongs to the unnamed group today.
func (h *History) IsUnnamed(subscriber string) bool {
	t := h.timelineOf(subscriber)
	return t == nil || t[len(t)-1].GroupName == ""
}

// Knows reports whether the entry names a subscriber that was registered at its time.
func (h *History) Knows(e Entry) bool {
	return slices.ContainsFunc(h.timelines, func(t timeline) bool { return t.isNamedBy(e) })
}

// timelineOf returns the timeline of the subscriber that has the given name today, or nil.
func (h *History) timelineOf(subscriber string) timeline {
	for _, t := range h.timelines {
		if t[0].Subscriber == subscriber && !t[0].ForgottenAt.Valid {
			return t
		}
	}
	return nil
}

// Holders returns the subscribers that can have the entry's delivery today. That is the named one
// after its renames. If it no longer has the type, those that have taken the type over come first.
func (h *History) Holders(e Entry) []string {
	var named, namedWithType, takers []string
	for _, t := range h.timelines {
		name := t[0].Subscriber
		hasType := t.hasType(len(t)-1, e.EventType)
		switch link := h.link(e, t); {
		case t[0].ForgottenAt.Valid:
		case link == isNamed && hasType:
			namedWithType = append(namedWithType, name)
		case link == isNamed:
			named = append(named, name)
		case link == tookOver:
			takers = append(takers, name)
		}
	}
	if len(namedWithType) > 0 {
		return namedWithType
	}
	return append(takers, named...)
}

// link is the relation of a subscriber to an [Entry].
type link int

const (
	unrelated link = iota // it had the type too, and so a delivery of its own, or it never got the type
	joined                // it got the type later, beside the named subscriber
	replaced              // it got the type after the named subscriber was forgotten or merged
	tookOver              // it got the type later, when the named subscriber no longer had it
	isNamed               // the entry names it
)

// linkOf returns the relation of the subscriber that has the given name today.
func (h *History) linkOf(e Entry, subscriber string) link {
	if t := h.timelineOf(subscriber); t != nil {
		return h.link(e, t)
	}
	// It is not registered, or the history is unavailable.
	if e.Name == subscriber || e.Name == "" && !strings.Contains(subscriber, "/") {
		return isNamed
	}
	return unrelated
}

func (h *History) link(e Entry, t timeline) link {
	then := t.indexAt(e.At)
	switch {
	case t.isNamedBy(e):
		return isNamed
	case t.hasType(then, e.EventType):
		return unrelated
	}
	for i := then + 1; i < len(t); i++ {
		if !t.hasType(i, e.EventType) {
			continue
		}
		stillHasType := func(giver timeline) bool {
			return giver.isNamedBy(e) && giver.hasType(giver.indexAfter(t[i]), e.EventType)
		}
		if slices.ContainsFunc(h.timelines, stillHasType) {
			return joined
		}
		wasForgotten := func(giver timeline) bool { return giver.isNamedBy(e) && giver.isGoneAt(t[i].RegisteredAt.Time) }
		if e.Name != "" && slices.ContainsFunc(h.timelines, wasForgotten) {
			return replaced
		}
		return tookOver
	}
	return unrelated
}

// timeline holds the subscriptions of one subscriber, oldest first. The index -1 stands for a time
// at which the subscriber did not exist.
type timeline []eventsdb.NamesAndTypesRow

// indexAt returns the subscription that was in force at the given time. A timeline that does not
// begin with a registration has been restarted, so its first row also holds for the time before.
func (t timeline) indexAt(at time.Time) int {
	i := len(t) - 1
	for i >= 0 && t[i].RecordedAt.Time.After(at) {
		i--
	}
	restarted := t[0].Types == nil || len(t[0].Types) > 0
	if i < 0 && restarted {
		return 0
	}
	return i
}

// indexAfter returns the subscription that was in force after the transaction that recorded row.
func (t timeline) indexAfter(row eventsdb.NamesAndTypesRow) int {
	if t.isGoneAt(row.RecordedAt.Time) {
		return -1
	}
	i := len(t) - 1
	for i > 0 && t[i].RegisteredAt.Time.After(row.RegisteredAt.Time) {
		i--
	}
	return i
}

func (t timeline) isGoneAt(at time.Time) bool {
	return t[0].ForgottenAt.Valid && t[0].ForgottenAt.Time.Before(at)
}

func (t timeline) hasType(i int, eventType string) bool {
	return i >= 0 && (t[i].Types == nil || periods.Matches(t[i].Types, eventType))
}

func (t timeline) isNamedBy(e Entry) bool {
	i := t.indexAt(e.At)
	switch {
	case i < 0 || t.isGoneAt(e.At):
		return false
	case e.Name == "":
		return t[i].GroupName == "" && t.hasType(i, e.EventType)
	}
	return t[i].Name == e.Name
}
