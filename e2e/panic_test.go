package e2e_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/migrations"
)

// explode폭발 panics in a deep stack. LATIN1 cannot store its name.
func explode폭발(depth int) error {
	if depth == 0 {
		panic("boom")
	}
	return explode폭발(depth - 1)
}

type explodingBatches struct{ outbox.Handler }

func (explodingBatches) HandleBatch(context.Context, []*outbox.Event) error { return explode폭발(0) }

func TestStackOfAPanic(t *testing.T) {
	t.Parallel()
	p := &programs{t: t, db: pgtest.Encoded(t, "LATIN1")}
	p.must(migrations.Apply(t.Context(), p.db.URL))
	p.db.Exec(t, `SELECT events.publish('order', 17, 'Paid', '{}')`)
	w := startWorker(t, outbox.Config{DatabaseURL: p.db.URL}, func(w *outbox.Worker) {
		w.Subscribe("Paid", "deep", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return explode폭발(500) }))
		w.Subscribe("Paid", "batch", explodingBatches{})
		w.Subscribe("Paid", "tx", outbox.TypedTx(appPool(t, p.db), func(context.Context, pgx.Tx, *outbox.Event, struct{}) error { return explode폭발(0) }))
	})
	awaitFailures(t, p.db, 3, "retry_count = 1")
	p.stop(w)
	d, err := inspect.Show(t.Context(), p.db.Pool, 1)
	p.must(err)
	if len(d.Failures) != 3 {
		t.Fatalf("failures: %+v", d.Failures)
	}
	for _, f := range d.Failures {
		if !strings.HasPrefix(f.Stack, "panic(") || !strings.Contains(f.Stack, `explode\ud3ed`) || len(f.Stack) > dispatch.MaxStackBytes {
			t.Errorf("%s has a stack of %d bytes:\n%s", f.Subscriber, len(f.Stack), f.Stack)
		}
	}

	p.db.Exec(t, "ANALYZE events.outbox_attempt")
	_, err = admin.Erase(t.Context(), p.db.Pool, "order/17", admin.EraseOptions{})
	p.must(err)
	var left int
	p.must(p.db.Pool.QueryRow(t.Context(), `SELECT (SELECT count(*) FROM events.outbox_attempt)
		+ (SELECT count(*) FROM pg_stats WHERE attname = 'stack')`).Scan(&left))
	if left > 0 {
		t.Errorf("%d rows with stacks are left after the erasure", left)
	}
}

func TestFreeFailureIsNoAttempt(t *testing.T) {
	p := newPrograms(t)
	w := p.startFailing(outbox.Config{}, dispatch.PerhapsUnavailable(errors.New("502")))
	p.emit("Bad")
	awaitFailures(t, p.db, 1, "retry_count = 1")
	p.stop(w)
	d, err := inspect.Show(t.Context(), p.db.Pool, 1)
	p.must(err)
	if d.Attempts != 1 || len(d.Failures) != 2 || !d.Failures[0].Free || d.Failures[1].Free {
		t.Errorf("%d attempts, and failures %+v", d.Attempts, d.Failures)
	}
}
