package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// classesAtMost is how many errors of each state a subscriber's page shows.
const classesAtMost = 10

// failureTable has a subscriber's failures in one state, by error.
type failureTable struct {
	State admin.State
	Rows  []failureRow
	Note  string // says what the rows leave out
	All   string // the link to all failures in the state
}

type failureRow struct {
	Error, Events, Href string
}

var onlyNewestFailures = "Only the newest failures are sorted by error, up to " + words.Count(admin.FailuresAtMost) + "."

func (c *Console) failureTables(ctx context.Context, s *admin.SubscriberStatus) ([]failureTable, error) {
	var tables []failureTable
	for _, state := range []admin.State{admin.Retrying, admin.Dead} {
		if s.Failures(state) == (admin.Number{}) {
			continue
		}
		classes, complete, err := admin.FailuresByError(ctx, c.cfg.DB, s.Name, state)
		if err != nil {
			return nil, err
		}
		table := failureTable{State: state, All: deliveriesLink(s.Name, state)}
		for _, class := range classes[:min(classesAtMost, len(classes))] {
			row := failureRow{
				Error:  class.Example,
				Events: admin.Number{N: int64(len(class.Parts)), AtLeast: !complete}.Of("event"),
				Href:   "failures?" + classQuery(s.Name, state, class.ID),
			}
			table.Rows = append(table.Rows, row)
		}
		if rarer := len(classes) - classesAtMost; rarer > 0 {
			table.Note = "And " + words.Events(int64(rarer), "other error") + ". "
		}
		if !complete {
			table.Note += onlyNewestFailures
		}
		tables = append(tables, table)
	}
	return tables, nil
}

// classQuery returns the parameters that name a class of errors. A filter by text could not: one
// error can be a part of another.
func classQuery(subscriber string, state admin.State, id string) string {
	return url.Values{"subscriber": {subscriber}, "state": {string(state)}, "error-class": {id}}.Encode()
}

// findClass returns the failures that the parameters of [classQuery] name. complete is false if
// there may be older ones.
func (c *Console) findClass(ctx context.Context, v url.Values) (class admin.ErrorClass, complete bool, err error) {
	state := admin.State(v.Get("state"))
	if v.Get("subscriber") == "" || state != admin.Retrying && state != admin.Dead {
		return class, false, &refusal{http.StatusBadRequest, "Invalid filter", "It needs a subscriber, and the state retrying or dead."}
	}
	classes, complete, err := admin.FailuresByError(ctx, c.cfg.DB, v.Get("subscriber"), state)
	if err != nil {
		return class, false, err
	}
	for _, candidate := range classes {
		if candidate.ID == v.Get("error-class") {
			return candidate, complete, nil
		}
	}
	return class, false, &refusal{http.StatusNotFound, "No event has this error any more", "The events were delivered or discarded, or have failed in another way."}
}

// failuresPage answers: which events did this subscriber fail with this error?
type failuresPage struct {
	frame
	Subscriber    string
	State         admin.State
	Error, Note   string
	Do            []button
	Rows          []failedEvent
	Newest, Older string // links to other pages
}

type failedEvent struct {
	sample
	Aggregate string
	Committed time.Time
}

func (c *Console) showFailures(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	if err := checkText(v); err != nil {
		return err
	}
	class, complete, err := c.findClass(r.Context(), v)
	if err != nil {
		return err
	}
	count := words.Events(int64(len(class.Parts)), "event")
	p := &failuresPage{
		frame:      frame{Title: count + " with this error", At: "Overview"},
		Subscriber: v.Get("subscriber"),
		State:      admin.State(v.Get("state")),
		Error:      class.Example,
	}
	if !complete {
		p.Note = onlyNewestFailures
	}
	self := classQuery(p.Subscriber, p.State, class.ID)
	giveUp := button{Text: "Dead-letter " + count + "…", Href: "confirm?do=pass&" + self}
	if p.State == admin.Dead {
		giveUp = button{Text: "Discard " + count + "…", Href: "confirm?do=discard&" + self}
	}
	p.Do = []button{giveUp, {Text: "Retry " + count + "…", Href: "confirm?do=retry&" + self}}

	parts := class.Parts
	if v.Has("after") {
		after, err := eventID(v.Get("after"))
		if err != nil {
			return err
		}
		parts = slices.DeleteFunc(parts, func(part admin.Part) bool { return part.Event >= after })
		p.Newest = "failures?" + self
	}
	if len(parts) > pageSize {
		parts = parts[:pageSize]
		p.Older = fmt.Sprintf("failures?%s&after=%d", self, parts[pageSize-1].Event)
	}
	events, err := admin.Read(r.Context(), c.cfg.DB, eventIDs(parts))
	if err != nil {
		return err
	}
	for _, e := range slices.Backward(events) {
		p.Rows = append(p.Rows, failedEvent{sampleOf(e, p.Subscriber), e.Aggregate(), e.OccurredAt})
	}
	return c.render(w, "failures", http.StatusOK, p)
}
