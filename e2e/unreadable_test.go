package e2e_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// An event whose payload the server cannot send becomes a dead letter, whichever query fetches it.
func TestPayloadThatCannotBeFetched(t *testing.T) {
	tier.In(t, tier.Slow, tier.Pooler)
	t.Parallel()
	const owed = `UPDATE events.outbox SET published_at = now();
		INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT min(id), 'app/a', aggregate_type, aggregate_id, true FROM events.outbox GROUP BY 3, 4`
	const retry = `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at)
		SELECT id, 'app/a', aggregate_type, aggregate_id, false, 1, now() FROM events.outbox WHERE event_type = 'Odd'`
	for name, tt := range map[string]struct {
		subscribers []string
		sql         string
	}{
		"new":         {[]string{"a"}, ""},
		"for several": {[]string{"a", "b"}, ""},
		"owed":        {[]string{"a"}, owed},
		"in retry":    {[]string{"a"}, retry},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := encoded(t, "WIN1252")
			db.Exec(t, `SELECT CASE WHEN n IN (1, 4) THEN events.publish('order', n % 2, 'Odd', `+pgtest.Unsendable+`)
				ELSE events.publish('order', n % 2, 'Plain', '"x"') END FROM generate_series(1, 6) n;`+tt.sql)
			events, handler := collect()
			startWorker(t, outbox.Config{Pool: appPool(t, db)}, func(w *outbox.Worker) {
				for _, name := range tt.subscribers {
					w.Subscribe(outbox.AnyType, name, handler)
				}
			})
			for range 4 * len(tt.subscribers) {
				if e := receive(t, events); e.Type != "Plain" || string(e.Data) != `"x"` {
					t.Errorf("delivered %+v", e)
				}
			}
			awaitFailures(t, db, 2*len(tt.subscribers), "dead AND last_error LIKE '%cannot be fetched%22P05%'")
		})
	}
}

func encoded(t *testing.T, encoding string) *pgtest.DB {
	t.Helper()
	db := pgtest.Encoded(t, encoding)
	if err := migrations.Apply(t.Context(), db.URL); err != nil {
		t.Fatal(err)
	}
	return db
}

// SQL_ASCII stores any bytes, also in the names that every fetch reads.
func TestBytesThatAreNoText(t *testing.T) {
	t.Parallel()
	db := encoded(t, "SQL_ASCII")
	db.Exec(t, `SELECT events.publish('order', 1, chr(252), to_jsonb(chr(252))), events.publish('order', 1, 'Plain', '"Müller"')`)
	events, handler := collect()
	startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "a", handler) })
	if e := receive(t, events); string(e.Data) != `"Müller"` {
		t.Errorf("delivered %q", e.Data)
	}
	awaitFailures(t, db, 1, "dead AND last_error LIKE '%not UTF-8'")
}

func TestDefinitionsStoreTheKeyOrFail(t *testing.T) {
	t.Parallel()
	for want, db := range map[string]*pgtest.DB{"": encoded(t, "LATIN1"), "주문": pgtest.Database(t)} {
		var key string
		err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
			if _, err := outbox.Publish(t.Context(), tx, outbox.Define[int]("Keyed", "order").Message("주문", 1)); err != nil {
				return err
			}
			return tx.QueryRow(t.Context(), "SELECT COALESCE(payload #>> '{metadata,aggregate_key}', '') FROM events.outbox").Scan(&key)
		})
		if refused := err != nil && strings.Contains(err.Error(), "22P05"); refused != (want == "") || key != want {
			t.Errorf("stored the key %q, want %q, or a refusal instead of none: %v", key, want, err)
		}
	}
}
