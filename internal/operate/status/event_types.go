package status

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/typepattern"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// EventType is a type of event that workers have seen in the last 30 days.
type EventType struct {
	// Name is the event type, such as "OrderPaid".
	Name string `json:"name"`
	// AggregateTypes lists the types of the aggregates that had such events.
	AggregateTypes []string `json:"aggregate_types"`
	// Publishers lists the services that published such events, if they identified themselves.
	Publishers []string `json:"publishers"`
	// Versions lists the schema versions of the events' data, newest first.
	Versions []int `json:"versions"`
	// Subscribers lists the type's subscribers in all groups, such as "billing/invoices".
	Subscribers []string `json:"subscribers"`
	// SeenAt is when a worker last saw the type, to the hour.
	SeenAt time.Time `json:"seen_at"`
	// Unpublished counts the events of this type among the 10,000 oldest unpublished events.
	Unpublished int64 `json:"unpublished"`
	// Calls counts the handler calls for this type in the last hour.
	Calls Calls `json:"-"`
}

// Catalogue returns the event types that workers have seen, sorted by name, and the delivery rates
// of the last hour.
func Catalogue(ctx context.Context, db transaction.DB) (types []EventType, rates *Rates, err error) {
	defer errtext.Wrap(&err, "read the catalogue")
	err = transaction.Snapshot(ctx, db, func(q *eventsdb.Queries) error {
		var server eventsdb.ServerStateRow
		var rows []eventsdb.CatalogueTypesRow
		var unpublished []eventsdb.UnpublishedTypesRow
		tune := func(ctx context.Context) error {
			_, err := q.TuneTransaction(ctx)
			return err
		}
		err := batch.Do(ctx, tune,
			batch.Into(&server, q.ServerState),
			batch.Into(&rows, q.CatalogueTypes),
			batch.With(&unpublished, q.UnpublishedTypes, ProblemsAtMost),
		)
		if err != nil {
			return err
		}
		rates, err = readRates(ctx, q, server.Now.Time.UTC())
		if err != nil {
			return err
		}

		unpublishedByType := make(map[string]int64)
		for _, r := range unpublished {
			unpublishedByType[r.EventType] = r.Events
		}
		for _, r := range rows {
			t := EventType{
				Name:           r.EventType,
				AggregateTypes: r.AggregateTypes,
				Publishers:     r.Publishers,
				Subscribers:    r.Subscribers,
				SeenAt:         r.SeenAt.Time.UTC(),
				Unpublished:    unpublishedByType[r.EventType],
			}
			for _, v := range r.Versions {
				t.Versions = append(t.Versions, int(v))
			}
			if c := rates.Types[r.EventType]; c != nil {
				t.Calls = *c
			}
			types = append(types, t)
		}
		return nil
	})
	return types, rates, err
}

// UnseenType is a subscription that matches no type of the [Catalogue]. The type is new, rare or
// misspelt.
type UnseenType struct {
	Subscriber string // the subscriber's name
	Type       string // the subscribed type or pattern
	Similar    string // a seen type with a similar name that the subscriber does not get, or ""
}

// String describes the subscription to an operator.
func (u UnseenType) String() string {
	text := fmt.Sprintf("%s subscribes to %q, which no worker has seen in the last 30 days.", u.Subscriber, u.Type)
	if u.Similar != "" {
		text += fmt.Sprintf(" Did you mean %q?", u.Similar)
	}
	return text
}

// catalogueLimit is the LIMIT of the query CatalogueTypes.
const catalogueLimit = 1000

// UnseenTypes returns the subscriptions that match no type of the [Catalogue], sorted by
// subscriber. It leaves out "*" and missing subscribers. It returns none if the catalogue has
// reached its limit of 1,000 types, and so may be incomplete.
func UnseenTypes(ctx context.Context, db transaction.DB) (unseen []UnseenType, err error) {
	defer errtext.Wrap(&err, "look for unseen event types")
	err = states.WithRoster(ctx, db, func(r *states.Roster) error {
		var seen []eventsdb.CatalogueTypesRow
		members := r.MembersWhere(func(m *states.Member) bool { return m.Registered && !m.Missing })
		subscribed := make([][]string, len(members))
		steps := []batch.Step{batch.Into(&seen, r.Queries.CatalogueTypes)}
		for i, m := range members {
			steps = append(steps, batch.With(&subscribed[i], r.Queries.SubscribedTypes, m.Name))
		}
		err := batch.Do(ctx, steps...)
		if err != nil || len(seen) >= catalogueLimit {
			return err
		}
		for i, m := range members {
			for _, name := range subscribed[i] {
				pattern := typepattern.New(name)
				matches := func(t eventsdb.CatalogueTypesRow) bool { return pattern.Matches(t.EventType) }
				if name != "*" && !slices.ContainsFunc(seen, matches) {
					unseen = append(unseen, UnseenType{Subscriber: m.Name, Type: name, Similar: similarType(m.Name, name, seen)})
				}
			}
		}
		return nil
	})
	return unseen, err
}

// similarType returns the seen type that subscriber may have meant by name, or "". Apart from case,
// the two differ by at most two edits, and in less than half of name.
func similarType(subscriber, name string, seen []eventsdb.CatalogueTypesRow) (similar string) {
	allowed := min(2, (len(name)-1)/2)
	for _, t := range seen {
		if len(t.EventType) > len(name)+allowed || slices.Contains(t.Subscribers, subscriber) {
			continue
		}
		edits := words.EditDistance(strings.ToLower(name), strings.ToLower(t.EventType))
		if edits <= allowed {
			similar = t.EventType
			allowed = edits - 1
		}
	}
	return similar
}
