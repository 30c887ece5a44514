package e2e_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
)

var overloadEvents = flag.Int("overload.events", 300, "the backlog of TestManySubscribersFailTogether")

// A database that 199 subscribers share is down. Their failures are far more than one statement can
// write. The other subscriber gets all events, and the stop writes every outcome.
//
// The test is not parallel, because its thousands of handler goroutines would starve other tests.
func TestManySubscribersFailTogether(t *testing.T) {
	db := pgtest.Database(t)
	events := *overloadEvents
	db.Exec(t, fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}' FROM generate_series(1, %d)`, events))
	var healthy got
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(time.Hour)}, func(w *outbox.Worker) {
		for n := range 199 {
			w.Subscribe(outbox.AnyType, fmt.Sprint("failing-", n), outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
				return errors.New("relation does not exist")
			}))
		}
		w.Subscribe(outbox.AnyType, "healthy", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
			healthy.take("healthy", e)
			return nil
		}))
	})
	healthy.wait(t, "healthy", events)
	err := w.stop()
	if err != nil {
		t.Errorf("the stop is not clean: %v", err)
	}
	if strings.Contains(w.log.String(), "settle_failing") {
		t.Error("a write has failed")
	}
	var marked int
	err = db.Pool.QueryRow(t.Context(), "SELECT sum(bit_count(bits)) FROM events.outbox_mark WHERE subscriber = 'app/healthy'").Scan(&marked)
	if err != nil || marked != events || healthy.again != 0 {
		t.Errorf("%d of %d events are marked, and %d came twice: %v", marked, events, healthy.again, err)
	}
}

// timeoutAbove simulates a timeout for each statement that writes more than 20 rows of a table with
// one kind of operation.
const timeoutAbove = `
	CREATE FUNCTION time_out() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		IF (SELECT count(*) FROM written) > 20 THEN
			RAISE query_canceled USING MESSAGE = 'canceling statement due to statement timeout';
		END IF;
		RETURN NULL;
	END $$;
	CREATE TRIGGER time_out AFTER %s ON events.%s REFERENCING %s TABLE AS written EXECUTE FUNCTION time_out()`

func TestStatementsShrinkAfterTimeouts(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	const events = 100
	limit := func(p *programs, operation, table, rows string) {
		p.db.Exec(p.t, fmt.Sprintf(timeoutAbove, operation, table, rows))
	}
	for name, run := range map[string]func(*programs){
		"published_at of a group": func(p *programs) {
			p.publish(events)
			limit(p, "UPDATE", "outbox", "NEW")
			p.start(outbox.Config{Group: "shop"}, "a")
			p.rows(events, "published_at IS NOT NULL")
		},
		"dead letters of nobody": func(p *programs) {
			p.publish(events)
			limit(p, "INSERT", "outbox_owed", "NEW")
			p.start(outbox.Config{Group: "shop"}, "a=Other")
			p.rows(events, "id IN (SELECT outbox_id FROM events.outbox_owed)")
		},
		"their claim": func(p *programs) {
			p.publish(events)
			other := p.start(outbox.Config{Group: "shop"}, "a=Other")
			p.rows(events, "id IN (SELECT outbox_id FROM events.outbox_owed)")
			p.stop(other)
			limit(p, "INSERT", "outbox_owed", "NEW")
			p.start(outbox.Config{Group: "shop"}, "a")
			p.wait(p.t, "a", events)
		},
		"a replay": func(p *programs) {
			p.publish(events)
			p.once("shop", "a")
			p.got = got{}
			limit(p, "INSERT", "outbox_owed", "NEW")
			_, err := actions.Replay(p.t.Context(), p.db.Pool, "shop/a", actions.ReplayOptions{Since: time.Now().Add(-time.Hour)})
			if err != nil {
				p.t.Fatal(err)
			}
			p.start(outbox.Config{Group: "shop"}, "a")
			p.wait(p.t, "a", events)
		},
		"scheduled events": func(p *programs) {
			p.db.Exec(p.t, "SELECT events.schedule(n::text, now(), 'order', n, 'Due', '1') FROM generate_series(1, $1::int) n", events)
			limit(p, "DELETE", "outbox_scheduled", "OLD")
			p.start(outbox.Config{}, "a")
			p.wait(p.t, "a", events)
		},
		"the archive": func(p *programs) {
			p.publish(events)
			p.db.Exec(p.t, "UPDATE events.outbox SET occurred_at = now() - interval '60 days', published_at = now() - interval '60 days'")
			limit(p, "DELETE", "outbox", "OLD")
			archived, err := admin.Archive(p.t.Context(), p.db.Pool, admin.ArchiveOptions{Pause: -1})
			if err != nil {
				p.t.Errorf("Archive returned %v, want no error: a timeout only makes its batches smaller", err)
			}
			if archived.Events != events {
				p.t.Errorf("archived %d events, want %d: all are old enough", archived.Events, events)
			}
		},
	} {
		t.Run(name, func(t *testing.T) { run(newPrograms(t)) })
	}
}
