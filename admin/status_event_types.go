package admin

import (
	"context"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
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
func Catalogue(ctx context.Context, db DB) (types []EventType, rates *Rates, err error) {
	defer wrapError(&err, "read the catalogue")
	err = inSnapshot(ctx, db, func(q *eventsdb.Queries) error {
		if _, err := q.TuneTransaction(ctx); err != nil {
			return err
		}
		server, err := q.ServerState(ctx)
		if err != nil {
			return err
		}
		rates, err = readRates(ctx, q, server.Now.Time.UTC())
		if err != nil {
			return err
		}

		rows, err := q.CatalogueTypes(ctx)
		if err != nil {
			return err
		}
		unpublished, err := q.UnpublishedTypes(ctx, ProblemsAtMost)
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
		return err
	})
	return types, rates, err
}
