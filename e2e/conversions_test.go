package e2e_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// TestConversions migrates the states that only past releases wrote. The dumps never change.
// Commit e0ac1a8e has the programs that wrote them.
//
//   - deliveries.sql, of 36dec8d, has seven events that have failed for only some of the
//     subscribers mail, ledger and crm. A payload names each subscriber's error. crm has never
//     succeeded, so its name is stored nowhere. An operator has retried event 5.
//   - drop.sql, of 2e0f8cf, has a named and the unnamed group that were stopped while they dropped
//     the types Refund_*. Each has a replay of the events 1 to 3, and the pending events 4 to 7.
//   - moves.sql, of 8984b64d, has types that moved out of a wildcard in the unnamed group, and in
//     two steps in a named group. The takers have handled the events 1 and 2, and failed 3. The
//     events 4 and 5 are pending.
func TestConversions(t *testing.T) {
	t.Parallel()
	allDead := admin.Filter{State: admin.Dead}
	for _, c := range []struct {
		dump, rule string
		story      func(r release)
	}{
		{"deliveries", "each subscriber keeps its successes, retries and dead letters", func(r release) {
			r.deploy("", "mail=Paid,Booked ledger=Paid,Booked crm=Paid")
			r.settlesAt("crm: 2; ledger: 3 5; mail: 3")
			r.hasDead("crm: 1 7; ledger: 1 4 6 7; mail: 7")
			r.retryDead(allDead)
			r.settlesAt("crm: 1 2 7; ledger: 1 3 4 5 6 7; mail: 3 7")
			r.isFinished()
		}},
		{"deliveries", "a subscriber's retry leaves no dead letter behind", func(r release) {
			r.deploy("", "mail=Paid,Booked ledger=Paid,Booked crm=Paid")
			r.retryDead(admin.Filter{State: admin.Dead, Subscriber: "ledger", AggregateType: "dead"})
			r.settlesAt("crm: 2; ledger: 3 4 5; mail: 3")
			pgtest.Eventually(r, func() error {
				return r.none("unpublished", "SELECT id FROM events.outbox WHERE id = 4 AND published_at IS NULL")
			})
		}},
		{"deliveries", "a subscriber that returns later has lost nothing", func(r release) {
			stop := r.deploy("", "mail=Paid,Booked crm=Paid")
			r.settlesAt("crm: 2; mail: 3")
			stop()
			r.deploy("", "mail=Paid,Booked ledger=Paid,Booked crm=Paid")
			// The failure of event 7 names no subscriber, and has gone to those that were running.
			r.settlesAt("crm: 2; ledger: 3 5 7; mail: 3")
			r.retryDead(allDead)
			r.settlesAt("crm: 1 2 7; ledger: 1 3 4 5 6 7; mail: 3 7")
			r.isFinished()
		}},
		{"deliveries", "the only remaining subscriber gets nothing again", func(r release) {
			r.deploy("", "mail=Paid,Booked")
			r.settlesAt("mail: 3")
			r.retryDead(allDead)
			r.settlesAt("mail: 3 7")
		}},
		{"drop", "the backlog of a dropped type is dead until the type returns", func(r release) {
			stopNamed := r.deploy("shop", "ledger=Charged")
			stopUnnamed := r.deploy("", "mail=Charged")
			r.settlesAt("mail: 2 5; shop/ledger: 2 5")
			r.hasDead("mail: 1 3 4 6; shop/ledger: 1 3 4 6")
			stopNamed()
			stopUnnamed()
			r.deploy("shop", "ledger=Charged,Refund_*")
			r.deploy("", "mail=Charged,Refund_*")
			r.settlesAt("mail: 1 2 3 4 5 6; shop/ledger: 1 2 3 4 5 6")
		}},
		{"drop", "the type can return with the upgrade", func(r release) {
			r.deploy("shop", "ledger=Charged,Refund_*")
			r.deploy("", "mail=Charged,Refund_*")
			r.settlesAt("mail: 1 2 3 4 5 6; shop/ledger: 1 2 3 4 5 6")
			r.must(r.none("out of order", `SELECT * FROM calls a JOIN calls b USING (subscriber)
				WHERE a.n < b.n AND a.event_id > b.event_id AND (a.event_id <= 3) = (b.event_id <= 3)`))
		}},
		{"moves", "a rollback takes the types back with their progress", func(r release) {
			r.deploy("shop", "books=Order*,Refund_*")
			r.deploy("", "all=*")
			r.settlesAt("all: 3 4 5; shop/books: 3 4 5")
			r.isFinished()
		}},
		{"moves", "a rollback of one step moves only its types", func(r release) {
			r.deploy("shop", "books=Order* refunds=Refund_*")
			r.deploy("", "all=Order* taker=Refund_*")
			r.settlesAt("shop/refunds: 3 4 5; taker: 3 4 5")
			r.isFinished()
		}},
	} {
		t.Run(c.dump+"/"+c.rule, func(t *testing.T) {
			t.Parallel()
			r := release{t, pgtest.EmptyDatabase(t)}
			r.load(filepath.Join("testdata", "conversions", c.dump+".sql"))
			r.migrate()
			r.repeatConversions()
			r.exec(`CREATE TABLE calls (n SERIAL, subscriber TEXT, event_id BIGINT, public_id UUID, outcome TEXT);
				UPDATE events.outbox SET next_retry_at = now() WHERE next_retry_at < 'infinity';
				UPDATE events.outbox_owed SET next_retry_at = now() WHERE next_retry_at < 'infinity'`)
			c.story(r)
		})
	}
}

// A worker that records its types has converted the deliveries that concern it. A missing
// subscriber of the unnamed group would keep a named group from setting published_at.
func TestDeliveriesStayBesideLaterWorkers(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"", "shop"} {
		r := release{t, pgtest.Database(t)}
		stop := r.deploy(group, "crm=Paid")
		stop()
		r.undoConversions()
		r.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, last_error, next_retry_at)
			VALUES ('order', gen_random_uuid(), 'Booked', '{}', 10, 'ledger: refused', 'infinity');
			INSERT INTO events.outbox_delivery VALUES (1, 'mail', false), (1, 'ledger', true)`)
		r.migrate()
		r.must(r.none("converted", `SELECT name FROM events.outbox_subscriber WHERE name IN ('mail', 'ledger')
			UNION SELECT subscriber FROM events.outbox_owed WHERE subscriber IN ('mail', 'ledger')`))
		eventually(t, r.db.Pool, 1, "published_at IS NULL AND retry_count = 10 AND next_retry_at = 'infinity'")
		r.repeatConversions()
	}
}

// repeatConversions checks that a rollback of the schema and a second upgrade change no row. The
// rollback drops events.outbox_home, so its row describes a new table.
func (r release) repeatConversions() {
	const rows = "SELECT * FROM stored_rows() WHERE relation NOT IN ('events.outbox_migrations', 'events.outbox_home')"
	r.exec(storedRows + "; CREATE TABLE converted AS " + rows)
	r.undoConversions()
	r.migrate()
	r.must(r.none("changed by a second conversion", rows+" EXCEPT TABLE converted"))
}

// undoConversions rolls the schema back to version 28.
func (r release) undoConversions() {
	for range migrations.Latest - 28 {
		_, err := migrations.Down(r.Context(), r.db.Connect(r).Config())
		r.must(err)
	}
}

// deploy starts a worker with subscribers such as "mail=Paid,Booked crm=Paid".
func (r release) deploy(group, subscribers string) (stop func()) {
	cfg := outbox.Config{DatabaseURL: r.db.URL, Group: unnamed}
	prefix := ""
	if group != "" {
		cfg.Group = group
		prefix = group + "/"
	}
	w := startWorker(r.T, cfg, func(w *outbox.Worker) {
		for subscriber := range strings.FieldsSeq(subscribers) {
			name, types, _ := strings.Cut(subscriber, "=")
			for eventType := range strings.SplitSeq(types, ",") {
				r.must(w.Subscribe(eventType, name, r.handler(prefix+name)))
			}
		}
	})
	return func() { r.must(w.stop()) }
}

// settlesAt waits until no running subscriber has work left, and the calls are as wanted. A
// repeated event is listed twice. A missing subscriber's retry keeps its event unpublished.
func (r release) settlesAt(want string) {
	r.Helper()
	pgtest.Eventually(r, func() error {
		err := r.none("still due", `SELECT id FROM events.outbox WHERE published_at IS NULL AND next_retry_at < 'infinity'
			EXCEPT SELECT outbox_id FROM events.outbox_owed JOIN events.outbox_subscriber ON name = subscriber
			WHERE next_retry_at < 'infinity' AND missing_since IS NOT NULL
			UNION SELECT outbox_id FROM events.outbox_owed JOIN events.outbox_subscriber ON name = subscriber
			WHERE next_retry_at < 'infinity' AND missing_since IS NULL`)
		if got := r.bySubscriber("SELECT subscriber, event_id FROM calls"); got != want {
			return fmt.Errorf("calls = %q, want %q", got, want)
		}
		return err
	})
}

// hasDead compares the dead letters that an operator finds for each subscriber.
func (r release) hasDead(want string) {
	r.Helper()
	var got []string
	for entry := range strings.SplitSeq(want, "; ") {
		name, _, _ := strings.Cut(entry, ":")
		dead, err := admin.Find(r.Context(), r.db.Pool, admin.Filter{State: admin.Dead, Subscriber: name})
		r.must(err)
		ids := name + ":"
		for _, part := range dead {
			ids += fmt.Sprint(" ", part.Event)
		}
		got = append(got, ids)
	}
	if strings.Join(got, "; ") != want {
		r.Errorf("dead letters = %q, want %q", got, want)
	}
}

func (r release) isFinished() {
	r.Helper()
	pgtest.Eventually(r, func() error {
		return r.none("unfinished", "SELECT id FROM events.outbox WHERE published_at IS NULL UNION SELECT outbox_id FROM events.outbox_owed")
	})
}

// bySubscriber lists the rows of a query as "ledger: 1 2; mail: 3".
func (r release) bySubscriber(query string) (text string) {
	r.must(r.db.Pool.QueryRow(r.Context(), `SELECT COALESCE(string_agg(ids, '; ' ORDER BY ids COLLATE "C"), '') FROM (
		SELECT name || ': ' || string_agg(id::text, ' ' ORDER BY id) AS ids FROM (`+query+`) q (name, id) GROUP BY name) l`).Scan(&text))
	return text
}
