package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// Filter selects the events that match every field that is set.
type Filter struct {
	State         State         // zero: [Unpublished]
	AggregateType string        // empty: any
	AggregateID   uuid.NullUUID // of AggregateType, or of any type
	EventType     string        // empty: any
	Subscriber    string        // only events undelivered to this subscriber; empty: any event
	ErrorContains string        // a part of the last error, in upper or lower case; empty: any
	OlderThan     time.Duration // since OccurredAt; 0: any
	NewerThan     time.Duration // since OccurredAt; 0: any

	aggregateName string // from SetAggregate, unless type and id spell it
}

// Validate returns everything that is wrong with a filter.
func (f Filter) Validate() error {
	var errs []error
	if f.State != "" && !slices.Contains(States, f.State) {
		errs = append(errs, fmt.Errorf("unknown state %q", f.State))
	}
	if f.OlderThan < 0 || f.NewerThan < 0 {
		errs = append(errs, errors.New("an age is negative"))
	}
	if f.OlderThan > 0 && f.NewerThan > 0 && f.OlderThan >= f.NewerThan {
		errs = append(errs, fmt.Errorf("nothing is both older than %s and newer than %s", f.OlderThan, f.NewerThan))
	}
	if f.Subscriber != "" && f.State == Published {
		errs = append(errs, errors.New("the filter by subscriber shows undelivered events: choose another state than published"))
	}
	for _, text := range []struct{ name, value string }{
		{"aggregate type", f.AggregateType}, {"event type", f.EventType}, {"text of the error", f.ErrorContains}, {"subscriber", f.Subscriber},
	} {
		if !isText(text.value) {
			errs = append(errs, fmt.Errorf("the %s %q is not UTF-8", text.name, text.value))
		}
	}
	return errors.Join(errs...)
}

// SetAggregate chooses one aggregate, or all of a type. text is TYPE/ID, where ID is a UUID or the
// aggregate's own key, or TYPE.
func (f *Filter) SetAggregate(text string) error {
	f.AggregateType = text
	if !strings.Contains(text, "/") {
		return nil
	}
	candidates := parseAggregateName(text)
	if len(candidates) == 0 {
		return errInvalidAggregate
	}
	f.AggregateType = candidates[0].typ
	f.AggregateID = uuid.NullUUID{UUID: candidates[0].id, Valid: true}
	f.aggregateName = text
	if len(candidates) == 1 && candidates[0].String() == text {
		f.aggregateName = ""
	}
	return nil
}

// aggregateCandidates returns the aggregates that the text of SetAggregate can name. There are none if the
// caller has changed the fields since.
func (f Filter) aggregateCandidates() []aggregate {
	candidates := parseAggregateName(f.aggregateName)
	if !f.AggregateID.Valid || !slices.Contains(candidates, aggregate{f.AggregateType, f.AggregateID.UUID}) {
		return nil
	}
	return candidates
}

// resolveAggregate returns the filter for that meaning of its aggregate which has events.
func (f Filter) resolveAggregate(ctx context.Context, q *eventsdb.Queries) (Filter, error) {
	candidates := f.aggregateCandidates()
	if len(candidates) < 2 {
		return f, nil
	}
	a, found, err := firstWithEvents(ctx, q, candidates)
	if found {
		f.AggregateType = a.typ
		f.AggregateID.UUID = a.id
	}
	return f, err
}

// Aggregate returns the chosen aggregate as it was given: TYPE/KEY, TYPE/ID, TYPE, ID or "".
func (f Filter) Aggregate() string {
	switch {
	case f.aggregateCandidates() != nil:
		return f.aggregateName
	case !f.AggregateID.Valid:
		return f.AggregateType
	case f.AggregateType == "":
		return f.AggregateID.UUID.String()
	}
	return aggregate{f.AggregateType, f.AggregateID.UUID}.String()
}

// MatchesAggregate reports whether the filter lets the events of an aggregate pass.
func (f Filter) MatchesAggregate(aggregateType string, id uuid.UUID) bool {
	return (f.AggregateType == "" || f.AggregateType == aggregateType) && (!f.AggregateID.Valid || f.AggregateID.UUID == id) ||
		slices.Contains(f.aggregateCandidates(), aggregate{aggregateType, id})
}

// String says which events the filter finds, such as "dead letters, of type InvoicePaid". The
// record of an action keeps this text, so it names an aggregate by its id and never by its key.
func (f Filter) String() string {
	text := map[State]string{
		Retrying: "events in retry", Dead: "dead letters", Published: "published events", Pending: "pending events",
		Held: "events that are held up", Unpublished: "events that are not published", Waiting: "events that a subscriber waits for",
	}[f.State]
	text = cmp.Or(text, "events")
	if f.EventType != "" {
		text += ", of type " + f.EventType
	}
	switch {
	case f.AggregateID.Valid && f.AggregateType != "":
		text += ", of " + f.AggregateType + "/" + f.AggregateID.UUID.String()
	case f.AggregateID.Valid:
		text += ", of " + f.AggregateID.UUID.String()
	case f.AggregateType != "":
		text += ", of " + words.Plural(f.AggregateType)
	}
	if f.Subscriber != "" {
		text += ", for " + f.Subscriber
	}
	if f.ErrorContains != "" {
		text += ", whose error contains “" + f.ErrorContains + "”"
	}
	if f.OlderThan > 0 {
		text += ", older than " + words.Duration(f.OlderThan)
	}
	if f.NewerThan > 0 {
		text += ", newer than " + words.Duration(f.NewerThan)
	}
	return text
}

// scanParams returns the parameters of a look at some events.
func (f Filter) scanParams(most int64) eventsdb.LookOldestParams {
	state := f.State
	if state == "" {
		state = Unpublished
	}
	p := eventsdb.LookOldestParams{
		State: string(state), AggregateID: f.AggregateID, Most: most,
		OlderThanUs: microsecondsOrNil(f.OlderThan), NewerThanUs: microsecondsOrNil(f.NewerThan),
	}
	p.AggregateType = textOrNil(f.AggregateType)
	p.EventType = textOrNil(f.EventType)
	p.ErrorContains = textOrNil(f.ErrorContains)
	return p
}

func textOrNil(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

func microsecondsOrNil(d time.Duration) *int64 {
	if d == 0 {
		return nil
	}
	us := d.Microseconds()
	return &us
}

// Page selects a part of a list.
type Page struct {
	Limit  int    // how many events; required
	Newest bool   // the newest first, instead of the oldest
	After  *int64 // [Listing].Next of the page before; nil: the first page
}

func (p Page) validate() error {
	if p.Limit < 1 {
		return fmt.Errorf("a page of %d events", p.Limit)
	}
	return nil
}

// span returns the ids that this page and the later ones can have.
func (p Page) span() span {
	s := span{math.MinInt64, math.MaxInt64, p.Newest}
	if p.After != nil {
		return s.after(*p.After)
	}
	return s
}

// Listing is a page of a list.
type Listing struct {
	Events []Event
	// Next is [Page].After of the next page; nil: this is the last one. If few events match, a page
	// can have fewer than its limit, or none, and there is still a next one: see [LookAtMost].
	Next *int64
}

// LookAtMost is how many events [List] looks at for one page, so that it answers at once however
// large the table is.
const LookAtMost = 50_000

// List returns a page of the events that match a filter, in the order of their ids, without
// payloads.
func List(ctx context.Context, db DB, f Filter, p Page) (l Listing, err error) {
	defer wrapError(&err, "list events")
	if err := errors.Join(f.Validate(), p.validate()); err != nil {
		return l, err
	}
	l.Events = []Event{}
	err = withRoster(ctx, db, func(r *roster) (err error) {
		l.Next, err = r.scanPage(ctx, f, p, LookAtMost, func(e Event) { l.Events = append(l.Events, e) })
		if err != nil {
			return err
		}
		return r.completePage(ctx, f, p, l.Events)
	})
	return l, err
}

// completePage adds keys and attempts to the events of a page. If the first page is empty, it
// checks the subscriber's name: a typo must not look like good news.
func (r *roster) completePage(ctx context.Context, f Filter, p Page, events []Event) error {
	if len(events) == 0 && p.After == nil && f.Subscriber != "" {
		return checkSubscriberExists(ctx, r.q, f.Subscriber)
	}
	if err := addAggregateKeys(ctx, r.q, events); err != nil {
		return err
	}
	return countAttempts(ctx, r.q, events)
}

// Count returns how many events match a filter, up to most. It looks at no more events than [List];
// whole is false if it stopped before the last one.
func Count(ctx context.Context, db DB, f Filter, most int) (n int, complete bool, err error) {
	defer wrapError(&err, "count events")
	if err := f.Validate(); err != nil {
		return 0, false, err
	}
	err = withRoster(ctx, db, func(r *roster) error {
		next, err := r.scanParts(ctx, f, Page{Limit: max(1, most)}, LookAtMost, func(Event) { n++ })
		complete = next == nil
		return err
	})
	return n, complete, err
}
