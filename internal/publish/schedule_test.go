package publish_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/migrations"
)

var reminder = outbox.Define[string]("Fällig", "order")

func TestScheduledEventsReachEveryGroup(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := t.Context()
	at := time.Now().Add(time.Second)
	err := pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
		err := errors.Join(
			outbox.Schedule(ctx, tx, "a", at.Add(-time.Hour), reminder.Message(8, "replaced")),
			outbox.Schedule(ctx, tx, "b", at, reminder.Message(7, "cancelled")),
			outbox.Schedule(ctx, tx, "", at, reminder.Message(7, "first")),
			outbox.Schedule(ctx, tx, "", at.Add(time.Hour), reminder.Message(7, "not yet")),
			outbox.Schedule(ctx, tx, "a", at, reminder.Message(7, "second")))
		_, err2 := tx.Exec(ctx, `SELECT events.cancel('b'), events.schedule(NULL, $1, 'order', 7, 'Fällig', '"third"')`, at.Add(time.Millisecond))
		_, err3 := outbox.Publish(ctx, tx, reminder.Message(7, "now"))
		return errors.Join(err, err2, err3)
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range []string{"billing", "mail"} {
		w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: group, Since: time.Unix(0, 0)})
		if err != nil {
			t.Fatal(err)
		}
		got := make(chan string, 10)
		_ = reminder.Subscribe(w, "remind", func(_ context.Context, e *outbox.Event, text string) error {
			if text != "now" && e.OccurredAt.Before(at) || e.Aggregate() != "order/7" {
				t.Errorf("due at %s: %+v", at, e)
			}
			got <- text
			return nil
		})
		pgtest.Run(t, w)
		for _, want := range []string{"now", "first", "second", "third"} {
			select {
			case text := <-got:
				if text != want {
					t.Fatalf("%s got %q, want %q", group, text, want)
				}
			case <-time.After(time.Minute):
				t.Fatalf("%s did not get %q", group, want)
			}
		}
	}
	if n := count(t, db.Pool); n != 4 {
		t.Errorf("%d events, want 4", n)
	}
}

// Go and SQL each have their own statement.
func TestScheduleReplacesTimesAndRefusal(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := t.Context()
	db.Exec(t, `INSERT INTO events.outbox_scheduled
		SELECT key, 'epoch', 'epoch', 'order', events.aggregate_id('order', 7), 'Old', '{}', 'epoch', 'refused' FROM unnest('{go,sql}'::text[]) key;
		SELECT events.schedule('sql', now(), 'order', 7, 'Due', '{}')`)
	err := pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
		return outbox.Schedule(ctx, tx, "go", time.Now(), reminder.Message(7, ""))
	})
	if err != nil {
		t.Fatal(err)
	}
	var left string
	err = db.Pool.QueryRow(ctx, `SELECT concat(string_agg(s::text, ' ')) FROM events.outbox_scheduled s
		WHERE 'epoch' IN (due_at, scheduled_at) OR num_nonnulls(retry_at, last_error) > 0`).Scan(&left)
	if err != nil || left != "" {
		t.Errorf("rows with an old time or refusal = %q (%v), want none", left, err)
	}
}

func TestCancelFindsAnyKeyByItsIndex(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ctx := t.Context()
	db.Exec(t, `SELECT events.schedule(name || g, 'tomorrow', 'order', g, 'Due', '{}')
		FROM unnest('{Miller,Müller}'::text[]) name, generate_series(1, 500) g`)
	for _, key := range []string{"Miller7", "Müller7"} {
		var cancelled bool
		var scans int
		err := pgx.BeginFunc(ctx, db.Connect(t), func(tx pgx.Tx) (err error) {
			cancelled, err = outbox.Cancel(ctx, tx, key)
			return errors.Join(err, tx.QueryRow(ctx, "SELECT pg_stat_get_xact_numscans('events.outbox_scheduled'::regclass)").Scan(&scans))
		})
		if err != nil || !cancelled || scans != 0 {
			t.Errorf("%s: cancelled = %t (%v) after %d scans of the table, want true without one", key, cancelled, err, scans)
		}
	}
}

func TestScheduleSQLInLatin1(t *testing.T) {
	t.Parallel()
	db := pgtest.Encoded(t, "LATIN1")
	ctx := t.Context()
	if err := migrations.Apply(ctx, db.URL); err != nil {
		t.Fatal(err)
	}
	for _, driver := range []string{"pgx", "postgres"} {
		pool, err := sql.Open(driver, db.URL)
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()
		tx, err := pool.BeginTx(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		schedule := func() error {
			return outbox.ScheduleSQL(ctx, tx, "Müller's", time.Unix(60, 1), reminder.Message(7, "ß"))
		}
		err = schedule()
		for _, want := range []bool{true, false} {
			if got, err := outbox.CancelSQL(ctx, tx, "Müller's"); err != nil || got != want {
				t.Errorf("%s: cancelled = %t (%v), want %t", driver, got, err, want)
			}
		}
		if err := errors.Join(err, schedule(), schedule(), tx.Commit()); err != nil {
			t.Fatal(err)
		}
		list, err := inspect.ListScheduled(ctx, db.Pool, inspect.ScheduledFilter{})
		if err != nil || len(list) != 1 || list[0].Key != "Müller's" || list[0].EventType != "Fällig" || !list[0].DueAt.Equal(time.Unix(60, 1000)) {
			t.Errorf("%s: scheduled = %+v (%v), want one event with its umlauts, due at the next microsecond", driver, list, err)
		}
	}
}

func TestScheduleRefuses(t *testing.T) {
	t.Parallel()
	now := time.Now()
	valid := reminder.Message(7, "")
	dated := reminder.Message(7, "")
	dated.OccurredAt = now
	_, ofCancel := outbox.Cancel(t.Context(), nil, "\xff")
	for says, err := range map[string]error{
		"key: is not valid UTF-8": ofCancel,
		"key: contains NUL":       outbox.Schedule(t.Context(), nil, "\x00", now, valid),
		"key: has 2049 bytes":     outbox.Schedule(t.Context(), nil, strings.Repeat("k", 2049), now, valid),
		"at: is the zero time":    outbox.Schedule(t.Context(), nil, "k", time.Time{}, valid),
		"outside 1 to 9999":       outbox.Schedule(t.Context(), nil, "k", time.Unix(now.UnixMilli(), 0), valid),
		"occurred_at: is set":     outbox.Schedule(t.Context(), nil, "k", now, dated),
		"event_type: is empty":    outbox.Schedule(t.Context(), nil, "k", now, outbox.Message{}),
	} {
		if !errors.Is(err, outbox.ErrInvalidMessage) || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
	db := pgtest.Database(t)
	for _, arguments := range []string{
		"'k', NULL, 'order', 7, 'Due'", "'k', 'infinity', 'order', 7, 'Due'", "'k', '10001-01-01', 'order', 7, 'Due'", "'k', now(), '', 7, 'Due'",
		"'k', now(), 'order', NULL, 'Due'", "'k', now(), 'order', 7, 'Due', version => 0", "repeat('k', 2049), now(), 'order', 7, 'Due'",
	} {
		_, err := db.Pool.Exec(t.Context(), "SELECT events.schedule("+arguments+")")
		if errtext.SQLState(err) != errtext.InvalidParameterValue {
			t.Fatalf("%s: %v, want invalid_parameter_value", arguments, err)
		}
		_, longer := db.Pool.Exec(t.Context(), "SELECT events.schedule("+arguments+", attributes => '{}')")
		if longer == nil || longer.Error() != err.Error() {
			t.Errorf("%s with attributes: %v, want %v", arguments, longer, err)
		}
	}
}

func TestKeyReplacesOnlyItsOwnFeaturesEvent(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	at := time.Now().Add(time.Hour)
	ways := map[string]func(tx pgx.Tx, eventType, aggregateType string, key int) error{
		"Go": func(tx pgx.Tx, eventType, aggregateType string, key int) error {
			return outbox.Schedule(t.Context(), tx, "remind/17", at, outbox.Define[int](eventType, aggregateType).Message(key, 0))
		},
		"SQL": func(tx pgx.Tx, eventType, aggregateType string, key int) error {
			_, err := tx.Exec(t.Context(), "SELECT events.schedule('remind/17', $1, $2::text, $3::int, $4)", at, aggregateType, key, eventType)
			return err
		},
		"SQL with attributes": func(tx pgx.Tx, eventType, aggregateType string, key int) error {
			_, err := tx.Exec(t.Context(), "SELECT events.schedule('remind/17', $1, $2::text, $3::int, $4, attributes => '{}')",
				at, aggregateType, key, eventType)
			return err
		},
	}
	replacements := []struct {
		eventType, aggregateType string
		key                      int
		refused                  bool
	}{
		{"Overdue", "invoice", 17, false},
		{"Overdue", "invoice", 18, false},
		{"Dunned", "invoice", 17, false},
		{"Dunned", "invoice", 18, true},
		{"TrialEnding", "trial", 17, true},
	}
	for way, schedule := range ways {
		for _, r := range replacements {
			t.Run(fmt.Sprint(way, r), func(t *testing.T) {
				tx, err := db.Pool.Begin(t.Context())
				expect.NoError(t, err)
				defer func() { _ = tx.Rollback(t.Context()) }()
				expect.NoError(t, schedule(tx, "Overdue", "invoice", 17))
				err = schedule(tx, r.eventType, r.aggregateType, r.key)
				if !r.refused {
					expect.NoError(t, err)
					return
				}
				wantSQLState(t, err, "23505")
				expect.Error(t, err, "the key belongs to a waiting Overdue of another aggregate")
			})
		}
	}
}

func TestRefusalOfADueEventQuotesNoValue(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `CREATE INDEX ON events.outbox (((payload ->> 'data')::int));
		SELECT events.schedule('k', now(), 'order', 7, 'Due', '"secret"')`)
	db.Exec(t, "SELECT events.outbox_move_due()")
	var refusal string
	expect.NoError(t, db.Pool.QueryRow(t.Context(), "SELECT last_error FROM events.outbox_scheduled").Scan(&refusal))
	expect.Equal(t, "the refusal", refusal, "the database rejected a value (SQLSTATE 22P02)")
}
