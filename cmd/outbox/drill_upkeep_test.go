//go:build unix

package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
)

// Sessions that cache ids commit events far below the worker's cursor.
func TestDrillRescuedEvents(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	var bodies []string
	publish := func(conn *pgx.Conn) (id int64) {
		t.Helper()
		bodies = append(bodies, fmt.Sprint(len(bodies)))
		err := conn.QueryRow(t.Context(), "SELECT events.publish('order', 42, 'InvoicePaid', to_jsonb($1::int))", len(bodies)-1).Scan(&id)
		if err != nil {
			t.Fatal(err)
		}
		d.delivered(strings.Join(bodies, " "))
		return id
	}
	d.db.Exec(t, "ALTER SEQUENCE events.outbox_id_seq CACHE 10000")
	low := d.session("low", "SELECT nextval('events.outbox_id_seq')")
	high := d.session("high", "SELECT nextval('events.outbox_id_seq')")
	pgtest.Eventually(t, func() error { // until the watermark has passed the cached ids
		publish(high)
		publish(low)
		return hasTexts("the log", d.worker.stderr.String(), []string{"events_rescued"}, "")
	})
	v := d.observe(expectedTexts{doctor: []string{"sessions cache 10000 ids at a time"}})

	d.follow(d.doctorsRemedy(v, "order"))
	ids := []int64{publish(high), publish(low), publish(high)}
	if !slices.IsSorted(ids) {
		t.Fatalf("the open sessions still draw ids out of order: %v", ids)
	}
	d.ended("ids at once")
}

func TestDrillIDsAboveTheSequence(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	d.db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
		VALUES (4720, 'order', gen_random_uuid(), 'InvoicePaid', '{"version": 1, "data": 1}')`)
	d.delivered("1")
	d.worker.stderr.waitFor(t, contains("ids_above_sequence"))
	d.asOperator()
	d.observe(expectedTexts{doctor: []string{"to check for ids above the sequence"}})
	d.url = d.db.URL
	v := d.observe(expectedTexts{doctor: []string{"at 4711, below the highest id, 4720"}})

	d.follow(d.doctorsRemedy(v, "schema"))
	d.publish(2)
	if id := query[int](t, d.db, "SELECT max(id) FROM events.outbox"); id != 4721 {
		t.Fatalf("the newest event has the id %d", id)
	}
	d.delivered("1 2")
	d.ended("outbox_id_seq")
	d.keptItsSession()
}

func TestDrillDamagedSchema(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	d.db.Exec(t, "DROP TRIGGER outbox_notify ON events.outbox; ALTER TABLE events.outbox ALTER id DROP DEFAULT")
	cause := []string{"The trigger that notifies workers is missing"}
	v := d.observe(expectedTexts{all: []string{"outbox migrate up"}, status: cause, console: cause, doctor: []string{"not the default of column id", "!✓ notifications arrive"}})

	d.follow(d.doctorsRemedy(v, "schema"))
	d.publish(1)
	d.delivered("1")
	d.ended("is missing", "column id")
	d.keptItsSession()
}

// problemsAbove returns the problems that one doctor check finds with lowered limits. Reaching the
// default limits would take too long.
func (d *drill) problemsAbove(low doctor.Limits, check string) []doctor.Finding {
	d.t.Helper()
	target, err := database.Parse(d.url, "DATABASE_URL")
	if err != nil {
		d.t.Fatal(err)
	}
	e := doctor.NewExamination(target, low)
	e.Run(d.t.Context(), doctor.Checks)
	return slices.DeleteFunc(e.Findings, func(f doctor.Finding) bool { return f.Check != check || f.Result != doctor.ResultProblem })
}

// An old snapshot and a forgotten slot hold up VACUUM, and the indexes stay large after it. Slots
// belong to the whole server, so this drill has its own.
func TestDrillTableTooLarge(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	server := pgtest.Cluster(t, func(o *temppg.Options) {
		o.Settings = map[string]string{"wal_level": "logical", "autovacuum": "off"}
	})
	d := newDrill(t, pgtest.DatabaseOn(t, server))
	d.db.Exec(t, "SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput'), pg_create_physical_replication_slot('spare')")
	d.session("report", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
	d.db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
		SELECT i, 'order', gen_random_uuid(), 'Old', '{}' FROM generate_series(1, 4000) i; DELETE FROM events.outbox`)
	d.startWorker(d.db)
	d.addBystanders()
	low := doctor.DefaultLimits
	low.IdleTransaction = 0
	low.IndexBytes = 80 << 10
	v := d.observe(expectedTexts{doctor: []string{"nobody reads replication slot forgotten", "gone permanently", "!spare"}})

	d.follow(d.doctorsRemedy(v, "replication"))
	if slots := query[string](t, d.db, "SELECT string_agg(slot_name, ' ') FROM pg_replication_slots"); slots != "spare" {
		t.Errorf("the slots are: %s", slots)
	}

	open := d.problemsAbove(low, "transactions")
	if len(open) == 0 || !strings.Contains(open[0].Text, "(report)") {
		t.Fatalf("the oldest transaction does not come first: %+v", open)
	}
	d.follow(open[0].Do)
	eventually(t, d.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'report'")
	d.db.Exec(t, "VACUUM ANALYZE events.outbox")

	bloated := d.problemsAbove(low, "indexes")
	for _, index := range bloated {
		d.follow(index.Do)
	}
	if left := d.problemsAbove(low, "indexes"); len(bloated) == 0 || len(left) > 0 {
		t.Errorf("bloated before: %+v\nand after: %+v", bloated, left)
	}
	d.publish(1)
	d.delivered("1")
	d.ended("✗")
	d.keptItsSession()
}

// publishUntil publishes events until /readyz starts or stops reporting degraded. A worker needs
// events to detect whether notifications arrive.
func (d *drill) publishUntil(degraded bool) {
	d.t.Helper()
	pgtest.Eventually(d.t, func() error {
		before := d.mail.taken.String()
		d.publish(1)
		d.delivered(before + "1")
		var v toolOutputs
		err := d.readProbe(&v)
		if err == nil && v.ready.Degraded != degraded {
			return fmt.Errorf("/readyz: %+v", v.ready)
		}
		return err
	})
}

func TestDrillNotificationsOff(t *testing.T) {
	t.Parallel()
	d := startDrill(t, "--poll-interval", "500ms")
	outboxOn(t, d.db, "migrate", "notify", "off").succeeds(t)
	d.publishUntil(true)
	v := d.observe(expectedTexts{all: []string{"do not notify", "outbox migrate notify gated"}, ready: []string{"no notification announced"}})

	d.follow(d.doctorsRemedy(v, "notifications"))
	d.publishUntil(false)
	d.ended("do not notify")
	d.keptItsSession()
}

// The cure is a newer program. No tool may offer a migration in its place.
func TestDrillNewerSchema(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	current := query[string](t, d.db, "SELECT pg_get_functiondef('events.outbox_schema_version'::regproc)")
	newer := fmt.Sprint(migrations.Latest + 1)
	d.db.Exec(t, strings.Replace(current, fmt.Sprint(migrations.Latest), newer, 1))
	cause := []string{"has version " + newer, "use a newer", "!outbox migrate"}
	d.observe(expectedTexts{all: cause, ready: cause})
	d.publish(1)
	d.delivered("1")

	d.db.Exec(t, current) // as after the upgrade, program and schema agree
	d.ended("use a newer")
	d.keptItsSession()
}
