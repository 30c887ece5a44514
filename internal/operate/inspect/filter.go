package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/aggregate"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Filter selects events. An event must match every field that is set. The zero value selects all
// events that have an outstanding delivery.
type Filter struct {
	// State is one of [states.States]. Defaults to [states.Unpublished].
	State states.State
	// AggregateType selects the events of one type of aggregate, such as "order".
	AggregateType string
	// AggregateID selects the events of one aggregate. Without AggregateType, it matches aggregates
	// of any type. See also [Filter.SetAggregate].
	AggregateID uuid.NullUUID
	// EventType selects the events of one type, such as "OrderPaid".
	EventType string
	// Subscriber selects the events that this subscriber has not received.
	Subscriber string
	// ErrorContains selects the events whose last error contains this text, ignoring case.
	ErrorContains string
	// OlderThan selects the events that occurred more than this long ago.
	OlderThan time.Duration
	// NewerThan selects the events that occurred less than this long ago.
	NewerThan time.Duration
	// IncludeWithdrawn makes [Find] return withdrawn deliveries too. Lists and counts always
	// include them.
	IncludeWithdrawn bool

	// aggregateName is the text passed to SetAggregate. It is empty if AggregateType and
	// AggregateID reproduce that text, and it has no other reading.
	aggregateName string
}

// Validate returns an error that lists every invalid field of f, or nil.
func (f Filter) Validate() error {
	var errs []error
	if f.State != "" && !slices.Contains(states.States, f.State) {
		errs = append(errs, fmt.Errorf("unknown state %q", f.State))
	}
	if f.OlderThan < 0 || f.NewerThan < 0 {
		errs = append(errs, errors.New("an age is negative"))
	}
	if f.OlderThan > 0 && f.NewerThan > 0 && f.OlderThan >= f.NewerThan {
		errs = append(errs, fmt.Errorf("nothing is both older than %s and newer than %s", f.OlderThan, f.NewerThan))
	}
	if f.Subscriber != "" && f.State == states.Published {
		errs = append(errs, errors.New("the filter by subscriber shows undelivered events: choose a state other than published"))
	}
	for _, text := range []struct{ name, value string }{
		{"aggregate type", f.AggregateType},
		{"event type", f.EventType},
		{"text of the error", f.ErrorContains},
		{"subscriber", f.Subscriber},
	} {
		if !pgvalue.IsText(text.value) {
			errs = append(errs, fmt.Errorf("the %s %q is not UTF-8", text.name, text.value))
		}
	}
	return errors.Join(errs...)
}

// SetAggregate sets AggregateType and AggregateID from text. TYPE/ID selects one aggregate, where
// ID is a UUID or the publisher's key, as in "order/17". TYPE alone selects all aggregates of that
// type. A UUID alone selects the aggregates with that id, of any type. If the outbox has an
// aggregate type with exactly that name, the text selects that type instead.
func (f *Filter) SetAggregate(text string) error {
	if f.hasBareUUID() {
		f.AggregateID = uuid.NullUUID{}
	}
	f.AggregateType = text
	if !strings.Contains(text, "/") {
		if id, err := uuid.Parse(text); err == nil {
			f.AggregateType = ""
			f.AggregateID = uuid.NullUUID{UUID: id, Valid: true}
			f.aggregateName = text
		}
		return nil
	}
	candidates := aggregate.ParseName(text)
	if len(candidates) == 0 {
		return aggregate.ErrInvalidName
	}

	f.AggregateType = candidates[0].Type
	f.AggregateID = uuid.NullUUID{UUID: candidates[0].ID, Valid: true}
	f.aggregateName = text
	if len(candidates) == 1 && candidates[0].String() == text {
		f.aggregateName = ""
	}
	return nil
}

// aggregateCandidates returns the aggregates that the text passed to SetAggregate can refer to. It
// returns nil if the caller has changed AggregateType or AggregateID since then.
func (f Filter) aggregateCandidates() []aggregate.Ref {
	candidates := aggregate.ParseName(f.aggregateName)
	if !f.AggregateID.Valid || !slices.Contains(candidates, aggregate.Ref{Type: f.AggregateType, ID: f.AggregateID.UUID}) {
		return nil
	}
	return candidates
}

// hasBareUUID reports whether the text passed to SetAggregate is a UUID, and the caller has not
// changed AggregateType or AggregateID since then.
func (f Filter) hasBareUUID() bool {
	id, err := uuid.Parse(f.aggregateName)
	return err == nil && f.AggregateType == "" && f.AggregateID == uuid.NullUUID{UUID: id, Valid: true}
}

// resolveAggregate narrows an ambiguous aggregate name to the first candidate that has events.
func (f Filter) resolveAggregate(ctx context.Context, q *eventsdb.Queries) (Filter, error) {
	if f.hasBareUUID() {
		// The type comes first, because it has no other spelling. The aggregate has TYPE/ID.
		isType, err := q.HasAggregateType(ctx, f.aggregateName)
		if isType {
			f.AggregateType = f.aggregateName
			f.AggregateID = uuid.NullUUID{}
		}
		return f, err
	}
	candidates := f.aggregateCandidates()
	if len(candidates) < 2 {
		return f, nil
	}
	a, found, err := aggregate.FirstWithEvents(ctx, q, candidates)
	if found {
		f.AggregateType = a.Type
		f.AggregateID.UUID = a.ID
	}
	return f, err
}

// Aggregate returns the selected aggregate in the form in which it was set: TYPE/KEY, TYPE/ID, TYPE
// or ID. It returns "" if f does not filter by aggregate.
func (f Filter) Aggregate() string {
	switch {
	case f.aggregateCandidates() != nil, f.hasBareUUID():
		return f.aggregateName
	case !f.AggregateID.Valid:
		return f.AggregateType
	case f.AggregateType == "":
		return f.AggregateID.UUID.String()
	}
	return aggregate.Ref{Type: f.AggregateType, ID: f.AggregateID.UUID}.String()
}

// MatchesAggregate reports whether the given aggregate meets the aggregate conditions of f.
func (f Filter) MatchesAggregate(aggregateType string, id uuid.UUID) bool {
	if aggregateType == f.aggregateName && f.hasBareUUID() {
		return true
	}
	typeMatches := f.AggregateType == "" || f.AggregateType == aggregateType
	idMatches := !f.AggregateID.Valid || f.AggregateID.UUID == id
	return typeMatches && idMatches || slices.Contains(f.aggregateCandidates(), aggregate.Ref{Type: aggregateType, ID: id})
}

// String describes the filter in words, such as "dead letters, of type InvoicePaid". The audit
// record of an action stores this text. It therefore names an aggregate by its id, and never by its
// key, which can be personal data.
func (f Filter) String() string {
	text := map[states.State]string{
		states.InReplay:     "replayed or resent events",
		states.InWithdrawal: "withdrawn events",
		states.Retrying:     "retrying events",
		states.Dead:         "dead letters",
		states.Published:    "published events",
		states.Pending:      "pending events",
		states.Held:         "held events",
		states.Unpublished:  "unpublished events",
		states.Waiting:      "waiting events",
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

// Count returns how many events match f, up to limit. It examines no more events than [List] does
// for one page. complete is false if it stopped early, in which case n is a lower bound.
func Count(ctx context.Context, db transaction.DB, f Filter, limit int) (n int, complete bool, err error) {
	defer errtext.Wrap(&err, "count events")
	if err := f.Validate(); err != nil {
		return 0, false, err
	}
	err = WithScan(ctx, db, f, func(r *states.Roster, filter states.Filter) error {
		next, err := r.ScanParts(ctx, filter, states.Page{Limit: max(1, limit)}, LookAtMost, func(states.Event) { n++ })
		complete = next == nil
		return err
	})
	return n, complete, err
}

// normalize applies the default state to f, and resolves an ambiguous aggregate name. If f has the
// state [states.All] and names the outbox's only subscriber, the subscriber condition is dropped.
func (f Filter) normalize(ctx context.Context, r *states.Roster) (states.Filter, error) {
	f.State = cmp.Or(f.State, states.Unpublished)
	if f.State == states.All && r.IsOnlySubscriber(f.Subscriber) {
		f.Subscriber = ""
	}
	f, err := f.resolveAggregate(ctx, r.Queries)
	return states.Filter{
		State:         f.State,
		AggregateType: f.AggregateType,
		AggregateID:   f.AggregateID,
		EventType:     f.EventType,
		Subscriber:    f.Subscriber,
		ErrorContains: f.ErrorContains,
		OlderThan:     f.OlderThan,
		NewerThan:     f.NewerThan,
	}, err
}

// WithScan is like [states.WithRoster], but also passes the normalized form of f to scan.
func WithScan(ctx context.Context, db transaction.DB, f Filter, scan func(*states.Roster, states.Filter) error) error {
	return states.WithRoster(ctx, db, func(r *states.Roster) error {
		filter, err := f.normalize(ctx, r)
		if err != nil {
			return err
		}
		return scan(r, filter)
	})
}
