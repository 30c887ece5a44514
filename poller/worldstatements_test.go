package poller

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/roster"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
)

// between is what happens while a statement is on its way.
func (w *world) between() {
	if w.quiet {
		return
	}
	for range below(6).Draw(w.T, "meanwhile") {
		w.happen()
	}
}

// ask begins a statement, which the server refuses now and then.
func (w *world) ask(name string) error {
	w.between()
	if w.quiet || below(32).Draw(w.T, "refused") != 31 {
		return nil
	}
	w.Logf("the server refuses to %s", name)
	return errNotNow
}

// The statements of the loop, each with something happening before it has its snapshot, and before
// its answer arrives.

func (w *world) fetch(ctx context.Context, req pageRequest) (page, error) {
	if err := w.ask("fetch"); err != nil {
		return page{}, err
	}
	defer w.between()
	return w.table().fetch(ctx, req)
}

func (w *world) fetchByID(ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int) ([]*queue.Row, error) {
	if err := w.ask("fetch late commits"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.table().fetchByID(ctx, readers, ids, maxBytes)
}

func (w *world) reload(ctx context.Context, s roster.Subscriber, lanes []queue.Reload, sure int64, perLane, maxBytes int) ([]reloadResult, error) {
	if err := w.ask("reload"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.table().reload(ctx, s, lanes, sure, perLane, maxBytes)
}

func (w *world) fetchDue(ctx context.Context, subscriber string, r *retries, limit int) (dueRows, error) {
	if err := w.ask("look for due retries"); err != nil {
		return dueRows{}, err
	}
	defer w.between()
	return w.table().fetchDue(ctx, subscriber, r, limit)
}

func (w *world) states(ctx context.Context) ([]eventsdb.ReaderStatesRow, error) {
	if err := w.ask("look at the subscribers"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.table().states(ctx)
}

func (w *world) hurry(context.Context, string) (int64, error) { return 0, nil }

func (w *world) recall(ctx context.Context, subscriber string, recalls []flow.Recall) error {
	if err := w.ask("recall"); err != nil {
		return err
	}
	defer w.between()
	return w.table().recall(ctx, subscriber, recalls)
}

func (w *world) unmarked(ctx context.Context, subscriber string, after int64) ([]cursor.Span, bool, error) {
	if err := w.ask("read the marks"); err != nil {
		return nil, false, err
	}
	defer w.between()
	return w.table().unmarked(ctx, subscriber, after)
}

func (w *world) walk(ctx context.Context, s roster.Subscriber) (eventsdb.WalkRow, bool, error) {
	if err := w.ask("walk"); err != nil {
		return eventsdb.WalkRow{}, false, err
	}
	defer w.between()
	return w.table().walk(ctx, s)
}

// expand is where a replay begins: all that the subscriber has handled from there on must come
// again, in order.
func (w *world) expand(ctx context.Context, subscriber string, busy []uuid.UUID) ([]dueRow, error) {
	if err := w.ask("expand"); err != nil {
		return nil, err
	}
	defer w.between()
	heads, err := w.table().expand(ctx, subscriber, busy)
	for _, h := range heads {
		w.Logf("expand from %d for %s", h.id, subscriber)
		for _, r := range w.db.records {
			c := call{subscriber, r.id}
			if r.key == h.aggregate && r.id >= h.id && w.fate[c] == dispatch.Delivered && !w.overlap && !w.refused[r.id] {
				delete(w.fate, c)
			}
		}
	}
	return heads, err
}

// sweep stops early now and then, as it does where there are many rows.
func (w *world) sweep(ctx context.Context, subscriber string, after, upTo int64) ([]eventsdb.SweepSliceRow, int64, error) {
	if err := w.ask("sweep"); err != nil {
		return nil, 0, err
	}
	if upTo > after+1 && w.db.lastValue%3 == 0 {
		upTo = after + (upTo-after)/2
	}
	w.between()
	defer w.between()
	return w.table().sweep(ctx, subscriber, after, upTo)
}

// readSequence reads the last value first, and then the holders.
func (w *world) readSequence(context.Context) (q sequence, err error) {
	if err := w.ask("read the sequence"); err != nil {
		return sequence{}, err
	}
	defer w.between()
	q.lastValue = w.db.lastValue
	w.between()
	q.holders = w.db.holders()
	return q, nil
}

func (w *world) transactions(ctx context.Context, holders []string) (map[string]string, error) {
	if err := w.ask("look up transactions"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.db.transactions(ctx, holders)
}

func (w *world) ended(ctx context.Context, xids []string) ([]string, error) {
	if err := w.ask("ask which transactions have ended"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.db.ended(ctx, xids)
}
