package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/adopting/internal/billingdb"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
)

// TestWayBack runs the guide's SQL for going back to the poller on each state in which a worker can
// leave an event. The type of each event says what happens to it.
func TestWayBack(t *testing.T) {
	db := pgtest.Database(t)
	publish := func(aggregate, eventType string) {
		db.Exec(t, `SELECT events.publish('subscription', $1::text, $2, '{}')`, aggregate, eventType)
	}
	publish("a", "Handled")
	publish("b", "Retrying")
	publish("b", "HeldByRetry")
	publish("c", "Dead")
	publish("d", "Unwanted")
	publish("e", "FailedByPilot")
	publish("h", "DeadForPilot")
	publish("f", "ReplayedFirst")
	publish("f", "ReplayedSecond")

	failure := errors.New("the mailbox is full")
	pilot := newScriptedWorker(t, db, "pilot", map[string]map[string]error{
		"webhook": {"FailedByPilot": failure, "DeadForPilot": outbox.Undeliverable(failure)},
	})
	billing := newScriptedWorker(t, db, "billing", map[string]map[string]error{
		"receipts": {
			"Handled":       nil,
			"Retrying":      failure,
			"HeldByRetry":   nil,
			"Dead":          outbox.Undeliverable(failure),
			"FailedByPilot": nil,
			"DeadForPilot":  nil,
		},
		"ledger": {"ReplayedFirst": nil, "ReplayedSecond": nil},
	})
	// The poller's row keeps the first group from marking events before the second has started.
	wayBack := wayBackSQL(t)
	registerPoller := wayBack[0]
	db.Exec(t, registerPoller)
	drain(t, billing)
	drain(t, pilot)
	err := actions.Forget(t.Context(), db.Pool, "own-poller")
	if err != nil {
		t.Fatal(err)
	}
	drain(t, billing)
	// An event that was once dead keeps its count.
	db.Exec(t, `UPDATE events.outbox SET retry_count = 10 WHERE event_type = 'ReplayedSecond'`)
	_, err = actions.Replay(t.Context(), db.Pool, "billing/ledger", actions.ReplayOptions{Since: time.Now().Add(-time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	publish("g", "Handled")
	requireFetched(t, db, "HeldByRetry", "Handled")

	for _, script := range wayBack {
		db.Exec(t, script)
	}
	err = actions.ForgetGroup(t.Context(), db.Pool, "billing")
	if err != nil {
		t.Fatal(err)
	}

	// The poller repeats the events whose published_at was waiting for the pilot.
	requireFetched(t, db, "Retrying", "HeldByRetry", "Unwanted", "FailedByPilot", "DeadForPilot",
		"ReplayedFirst", "ReplayedSecond", "Handled")
	rows, _ := db.Pool.Query(t.Context(), `
		SELECT event_type || ': ' || last_error FROM events.outbox
		WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at = 'infinity'`)
	dead, err := pgx.CollectRows(rows, pgx.RowTo[string]) // also returns the error of Query
	if err != nil || !slices.Equal(dead, []string{"Dead: the mailbox is full"}) {
		t.Errorf("the dead letters are %q (error: %v)", dead, err)
	}
	var unclaimed int
	err = db.Pool.QueryRow(t.Context(), `SELECT count(*) FROM events.outbox_owed WHERE subscriber = ''`).Scan(&unclaimed)
	if err != nil || unclaimed > 0 {
		t.Errorf("%d dead letters of (nobody) remain, which a later worker would deliver again (error: %v)", unclaimed, err)
	}
	_, err = db.Pool.Exec(t.Context(), `UPDATE events.outbox SET published_at = NULL`)
	if err == nil {
		t.Error("the trigger outbox_keep_published is still disabled")
	}
	_, err = db.Pool.Exec(t.Context(), `UPDATE events.outbox SET retry_count = 0`)
	if err == nil {
		t.Error("the trigger outbox_keep_retry_count is still disabled")
	}
}

// newScriptedWorker returns a worker whose handlers return fixed results, by subscriber and type.
func newScriptedWorker(t *testing.T, db *pgtest.DB, group string, results map[string]map[string]error) *outbox.Worker {
	t.Helper()
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: group})
	if err != nil {
		t.Fatal(err)
	}
	for subscriber, byType := range results {
		for eventType, result := range byType {
			handler := outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return result })
			err := worker.Subscribe(eventType, subscriber, handler)
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return worker
}

func drain(t *testing.T, worker *outbox.Worker) {
	t.Helper()
	_, err := worker.Drain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
}

// requireFetched checks the types of the events that the team's poller would fetch.
func requireFetched(t *testing.T, db *pgtest.DB, want ...string) {
	t.Helper()
	batch, err := billingdb.New(db.Pool).FetchUnpublishedBatch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, row := range batch {
		got = append(got, row.EventType)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the poller would fetch %q, want %q", got, want)
	}
}
