// Package aged fills an empty outbox with over two years of history, for tests and benchmarks. No
// event is pending. The history contains:
//
//   - ids above 2^40, with a jump after each tenth of the events;
//   - 30% of the ids missing, as after rollbacks;
//   - holes from archiving: only events with a dead letter remain from the first two years;
//   - dead letters of subscribers, and a few in the events' own rows;
//   - events that match no subscriber, which are dead letters too.
//
// The history is what a release without checkpoints leaves behind, and needs schema 18 or later.
package aged

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
)

// The types of the events in the history.
const (
	Placed   = "order.placed"
	Paid     = "order.paid"
	Unwanted = "debug.traced"
)

// Subscriber is a registered subscriber that has handled the whole history.
type Subscriber struct {
	Group, Name string
	Type        string // the event type or pattern that it subscribes to
}

// Subscribers are ten subscribers in three groups, of which one is the unnamed group.
var Subscribers = []Subscriber{
	{"", "mail", "order.*"},
	{"", "stock", Placed},
	{"billing", "invoices", "order.*"},
	{"billing", "ledger", "order.*"},
	{"billing", "receipts", Paid},
	{"billing", "tax", Paid},
	{"search", "index", "order.*"},
	{"search", "suggest", "order.*"},
	{"search", "trends", Placed},
	{"search", "ranking", Placed},
}

// Groups are the groups of [Subscribers].
var Groups = []string{"", "billing", "search"}

//go:embed history.sql
var history string

// Fill inserts approximately the given number of events, and registers subscribers as having
// handled them. The outbox must be empty, and no worker may be running. Each event takes about 400
// bytes of disk.
func Fill(ctx context.Context, pool *pgxpool.Pool, events int, subscribers []Subscriber) error {
	roster, err := json.Marshal(append([]Subscriber{}, subscribers...))
	if err != nil {
		return err
	}
	script := strings.NewReplacer(":events", fmt.Sprint(events), ":subscribers", "'"+strings.ReplaceAll(string(roster), "'", "''")+"'").Replace(history)
	for _, sql := range []string{script, "VACUUM (FREEZE, ANALYZE) events.outbox, events.outbox_owed, events.outbox_mark, events.outbox_subscriber"} {
		_, err = pool.Exec(ctx, sql)
		if err != nil {
			return fmt.Errorf("fill an outbox with %d old events: %w", events, err)
		}
	}
	return nil
}
