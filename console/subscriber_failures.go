package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// maxErrorClasses is the number of error classes that a subscriber's page shows for each state. An
// error class groups the failures that have the same error: see [status.ErrorClass].
const maxErrorClasses = 10

// failureTable lists a subscriber's failures in one state, with a row for each error class.
type failureTable struct {
	State states.State
	Rows  []failureRow
	Note  string // a remark on the failures that the rows omit
	All   string // the link to all failures in the state
}

type failureRow struct {
	Error, Events, Href string
}

var onlyNewestFailures = "Only the newest failures are grouped by error, up to " + words.Count(status.FailuresAtMost) + "."

func (c *Console) failureTables(ctx context.Context, s *status.SubscriberStatus) ([]failureTable, error) {
	var tables []failureTable
	for _, state := range []states.State{states.Retrying, states.Dead} {
		if s.Failures(state) == (states.Number{}) {
			continue
		}
		classes, complete, err := status.FailuresByError(ctx, c.cfg.DB, s.Name, state)
		if err != nil {
			return nil, err
		}
		if len(classes) == 0 && complete {
			continue // All are withdrawn.
		}
		table := failureTable{State: state, All: deliveriesLink(s.Name, state)}
		for _, class := range classes[:min(maxErrorClasses, len(classes))] {
			row := failureRow{
				Error:  class.Example,
				Events: states.Number{N: int64(len(class.Parts)), AtLeast: !complete}.Of("event"),
				Href:   "failures?" + classQuery(s.Name, state, class.ID),
			}
			table.Rows = append(table.Rows, row)
		}
		if rarer := len(classes) - maxErrorClasses; rarer > 0 {
			table.Note = "And " + words.Quantity(int64(rarer), "other error") + ". "
		}
		if !complete {
			table.Note += onlyNewestFailures
		}
		tables = append(tables, table)
	}
	return tables, nil
}

// classQuery returns the query string that identifies an error class. A substring filter could not
// do that, because one error text can contain another.
func classQuery(subscriber string, state states.State, id string) string {
	return url.Values{"subscriber": {subscriber}, "state": {string(state)}, "error-class": {id}}.Encode()
}

// findClass returns the error class that the parameters of [classQuery] identify. complete is false
// if only the newest failures were classified.
func (c *Console) findClass(ctx context.Context, v url.Values) (class status.ErrorClass, complete bool, err error) {
	state := states.State(v.Get("state"))
	if v.Get("subscriber") == "" || state != states.Retrying && state != states.Dead {
		return class, false, &pageError{
			status: http.StatusBadRequest,
			title:  "Invalid filter",
			text:   "It needs a subscriber, and the state retrying or dead.",
		}
	}
	classes, complete, err := status.FailuresByError(ctx, c.cfg.DB, v.Get("subscriber"), state)
	if err != nil {
		return class, false, err
	}
	for _, candidate := range classes {
		if candidate.ID == v.Get("error-class") {
			return candidate, complete, nil
		}
	}
	return class, false, &pageError{
		status: http.StatusNotFound,
		title:  "No event has this error any more",
		text:   "The events were delivered or discarded, or have failed in another way.",
	}
}

// failuresPage lists the events of one subscriber that failed with the same error.
type failuresPage struct {
	layout
	Subscriber    string
	State         states.State
	Error, Note   string
	Buttons       []button
	Rows          []sample
	Newest, Older string // the URLs of the first and the next page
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

	count := words.Quantity(int64(len(class.Parts)), "event")
	p := &failuresPage{
		layout:     layout{Title: count + " with this error", Section: "Overview"},
		Subscriber: v.Get("subscriber"),
		State:      states.State(v.Get("state")),
		Error:      class.Example,
	}
	if !complete {
		p.Note = onlyNewestFailures
	}
	self := classQuery(p.Subscriber, p.State, class.ID)
	giveUp := button{Text: "Dead-letter " + count + "…", Href: "confirm?do=pass&" + self}
	if p.State == states.Dead {
		giveUp = button{Text: "Discard " + count + "…", Href: "confirm?do=discard&" + self}
	}
	p.Conflict = conflictWarning(v)
	if p.Conflict == "" {
		p.Buttons = []button{giveUp, {Text: "Retry " + count + "…", Href: "confirm?do=retry&" + self}}
	}

	parts := class.Parts
	if v.Has("after") {
		after, err := parseEventID(v.Get("after"))
		if err != nil {
			return err
		}
		parts = slices.DeleteFunc(parts, func(part states.Part) bool { return part.Event >= after })
		p.Newest = "failures?" + self
	}
	if len(parts) > pageSize {
		parts = parts[:pageSize]
		p.Older = fmt.Sprintf("failures?%s&after=%d", self, parts[pageSize-1].Event)
	}
	events, err := inspect.Read(r.Context(), c.cfg.DB, states.EventIDs(parts))
	if err != nil {
		return err
	}
	for _, e := range slices.Backward(events) {
		p.Rows = append(p.Rows, sampleOf(e, p.Subscriber))
	}
	return c.render(w, "failures", http.StatusOK, p)
}
