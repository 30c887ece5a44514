package db_test

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

func TestSweep(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	exec(t, d.Pool, subscribes(mail))
	pending := add(t, d.Pool, 1, "occurred_at = 'infinity'")
	addOwed(t, d.Pool, 2, isDue)
	behindDue := add(t, d.Pool, 2, isPending)
	waiting := addOwed(t, d.Pool, 3, isWaiting)
	behindWaiting := add(t, d.Pool, 3, isPending)
	addOwed(t, d.Pool, 4, isDead)
	behindDead := add(t, d.Pool, 4, isPending)
	exec(t, d.Pool, hasMarked(mail, add(t, d.Pool, 5, isPending)))
	published := add(t, d.Pool, 5, isPublished)
	add(t, d.Pool, 6, "id = -1") // an id that did not come from the sequence

	var reached int64 // the id at which the scan stopped, or lowest if it finished
	sweep := func(after, upTo int64, most int32, holdBack bool) (ids []int64) {
		t.Helper()
		p := eventsdb.SweepParams{Subscriber: mail, KnownIds: "{}", AfterID: after, UpTo: upTo, Most: most, HoldBack: holdBack}
		rows := must(eventsdb.New(d.Pool).Sweep(t.Context(), p))(t)
		reached = rows[0].ID
		for _, r := range rows[1:] {
			ids = append(ids, r.ID)
		}
		slices.Sort(ids)
		return ids
	}
	const (
		lowest  = math.MinInt64 + 1
		highest = math.MaxInt64
	)
	equal(t, "what could be handled now", sweep(lowest, highest, 1000, true), []int64{-1, pending, behindDead, published})
	equal(t, "the same without blocking", sweep(lowest, highest, 1000, false), []int64{-1, pending, behindDue, behindWaiting, behindDead, published})
	equal(t, "up to nothing", sweep(lowest, 0, 1000, true), []int64{-1})
	equal(t, "after the first, up to the second", sweep(pending, behindDead, 1000, true), []int64{behindDead})
	equal(t, "of a range without any", sweep(pending, waiting, 1000, true), nil)
	equal(t, "from above the watermark", sweep(highest, waiting, 1000, true), nil)
	equal(t, "the end of that", []int64{reached}, []int64{lowest})
	equal(t, "a scan that ends with its first block", sweep(lowest, highest, 4, true), []int64{-1})
	equal(t, "the end of that block", []int64{reached}, []int64{-1})
}

// However a checkpoint is advanced, it keeps every unmarked event and all ids above its anchor.
// After a full pass, it keeps no event of a block in which all events are marked.
func TestCheckpointKeepsUnmarkedEvents(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	conn := d.Connect(t)
	places := []int64{-1025, -1, 1, 2, 1023, 1024, 1025, 5000, 1 << 40, 1<<40 + 1, math.MaxInt64 - 1, math.MaxInt64}
	rapid.Check(t, func(r *rapid.T) {
		rowReader := rapid.Bool().Draw(r, "row reader") // Workers of schema 28 advance those.
		var b pgx.Batch
		b.Queue("DELETE FROM events.outbox_subscriber")
		b.Queue("DELETE FROM events.outbox")
		b.Queue("INSERT INTO events.outbox_subscriber (name, since) VALUES ('mail', CASE WHEN $1 THEN 'infinity' ELSE '2020-01-01' END::timestamptz)", rowReader)
		var unmarked []int64
		for _, id := range places {
			state := rapid.SampledFrom([]string{"missing", "pending", "bit", "published", "earlier", "dead"}).Draw(r, fmt.Sprint(id))
			b.Queue(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at, next_retry_at, retry_count)
				SELECT $1, 'order', gen_random_uuid(), 'Placed', '{}', CASE $2 WHEN 'published' THEN now() WHEN 'earlier' THEN '2019-01-01' END,
				       CASE $2 WHEN 'dead' THEN 'infinity'::timestamptz END, 10 WHERE $2 <> 'missing'`, id, state)
			if state == "bit" {
				b.Queue(`INSERT INTO events.outbox_mark AS m VALUES ('mail', $1, set_bit(0::bit(1024), $2, 1))
					ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`, id>>10, id&1023)
			}
			if state == "pending" || !rowReader && (state == "published" || state == "dead") {
				unmarked = append(unmarked, id)
			}
		}
		err := conn.SendBatch(t.Context(), &b).Close()
		if err != nil {
			r.Fatal(err)
		}
		advance := func(from, to int64, most int32) {
			_, err := conn.Exec(t.Context(), "SELECT events.outbox_advance('mail', $1, $2, false, $3)", from, to, most)
			if err != nil {
				r.Fatal(err)
			}
			var kept bool
			err = conn.QueryRow(t.Context(), `SELECT c @> ALL ($1::bigint[]) AND c @> int8range(COALESCE(s.anchor_id, 0), NULL, '()')
				FROM events.outbox_subscriber s, events.outbox_checkpoint('mail') c`, append([]int64{math.MaxInt64}, unmarked...)).Scan(&kept)
			if err != nil || !kept {
				r.Fatalf("after %d rows from id %d to %d, the checkpoint has lost one of %v: %v", most, from, to, unmarked, err)
			}
		}
		for range 4 {
			advance(rapid.SampledFrom(places).Draw(r, "from"), rapid.SampledFrom(places).Draw(r, "to"), rapid.Int32Range(1, 100).Draw(r, "rows"))
		}
		advance(math.MinInt64+2, math.MaxInt64, 10_000)
		var needless []int64
		err = conn.QueryRow(t.Context(), `SELECT array_agg(id) FROM events.outbox
			WHERE id <@ events.outbox_checkpoint('mail') AND id >> 10 <> ALL (SELECT unnest($1::bigint[]) >> 10)`,
			append([]int64{math.MaxInt64}, unmarked...)).Scan(&needless)
		if err != nil || len(needless) > 0 {
			r.Fatalf("the checkpoint still has %v: %v", needless, err)
		}
	})
}

func TestCheckpointNeedsItsAnchor(t *testing.T) {
	t.Parallel()
	for change, counts := range map[string]bool{
		"DELETE FROM events.outbox WHERE id = 1":                      true,
		"DELETE FROM events.outbox WHERE id = 2":                      false,
		"UPDATE events.outbox SET occurred_at = 'epoch' WHERE id = 2": false,
		"TRUNCATE events.outbox CASCADE":                              false,
	} {
		d := pgtest.Database(t)
		add(t, d.Pool, 1, isPublished)
		add(t, d.Pool, 1, isPublished)
		d.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail'); SELECT events.outbox_advance('mail', 1, 2, false, 10);"+change)
		if anchors := must(eventsdb.New(d.Pool).Anchors(t.Context(), []string{"mail"}))(t); (len(anchors) == 1) != counts {
			t.Errorf("after %s the anchors are %+v", change, anchors)
		}
	}
}

// A sequence below the anchor will issue ids that the checkpoint counts as done. No event shows
// that yet, so only the sequence itself can.
func TestCheckpointIsWrongAboveTheSequence(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	add(t, d.Pool, 1, isPublished)
	add(t, d.Pool, 1, isPublished)
	d.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail'); SELECT events.outbox_advance('mail', 1, 2, false, 10)")
	p := eventsdb.CheckCheckpointParams{Subscriber: "mail", Sequence: "events.outbox_id_seq", Most: 10}
	for change, wrong := range map[string]bool{
		"ALTER SEQUENCE events.outbox_id_seq RESTART": true,
		"SELECT setval('events.outbox_id_seq', 1)":    true,
		"SELECT setval('events.outbox_id_seq', 2)":    false,
		"SELECT setval('events.outbox_id_seq', 3)":    false,
	} {
		d.Exec(t, change)
		checked := decoded[struct{ Wrong bool }](t, must(eventsdb.New(d.Pool).CheckCheckpoint(t.Context(), p))(t))
		if checked.Wrong != wrong {
			t.Errorf("after %s, wrong is %t", change, checked.Wrong)
		}
	}
}

// A new subscriber must receive the events published since its period began. The period must list
// them all, even if an event is published between the start of the transaction and BeginPeriod.
func TestPeriodListsAllEventsSinceItsStart(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	id := add(t, d.Pool, 1, isPending)
	tx := must(d.Connect(t).Begin(t.Context()))(t)
	d.Exec(t, "UPDATE events.outbox SET published_at = now()")
	err := eventsdb.New(tx).BeginPeriod(t.Context(), eventsdb.BeginPeriodParams{
		Subscriber: "mail/new", GroupName: "mail", Served: []string{}, Awaited: []string{"*"}, Sequence: "events.outbox_id_seq", FromID: id + 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	var unlisted int
	err = tx.QueryRow(t.Context(), `SELECT count(*) FROM events.outbox e, events.outbox_period p
		WHERE e.published_at >= p.since AND NOT (p.unread + p.unpublished) @> e.id`).Scan(&unlisted)
	if err != nil || unlisted > 0 {
		t.Errorf("the period is missing %d events: %v", unlisted, err)
	}
}
