package poller

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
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

func (w *world) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	if err := w.ask("fetch"); err != nil {
		return fetch.Page{}, err
	}
	defer w.between()
	p, err := w.table().Page(ctx, req)
	p.Retried = w.db.hears && w.redrivesHeard != w.db.redrives
	w.redrivesHeard = w.db.redrives
	return p, err
}

func (w *world) HearsRetries() bool { return w.db.hears }

func (w *world) ByID(ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int) ([]*queue.Row, error) {
	if err := w.ask("fetch late commits"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.table().ByID(ctx, readers, ids, maxBytes)
}

func (w *world) Reload(ctx context.Context, s roster.Subscriber, lanes []queue.Reload, sure int64, perLane, maxBytes int) ([]fetch.Reloaded, error) {
	if err := w.ask("reload"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.table().Reload(ctx, s, lanes, sure, perLane, maxBytes)
}

func (w *world) Due(ctx context.Context, subscriber string, r *schedule.Retries, limit int) (schedule.DuePage, error) {
	if err := w.ask("look for due retries"); err != nil {
		return schedule.DuePage{}, err
	}
	defer w.between()
	return w.table().Due(ctx, subscriber, r, limit)
}

func (w *world) States(ctx context.Context) ([]eventsdb.ReaderStatesRow, error) {
	if err := w.ask("look at the subscribers"); err != nil {
		return nil, err
	}
	defer func(n int64) { w.erasuresRead = n }(w.db.erasures)
	defer w.between()
	return w.table().States(ctx)
}

func (w *world) MakeDue(context.Context, string, int) (int64, error) { return 0, nil }

func (w *world) ForgetCheckpoints(ctx context.Context, lastValue int64) error {
	return w.db.ForgetCheckpoints(ctx, lastValue)
}

func (w *world) ReopenCheckpoints(ctx context.Context, ids []int64) error {
	return w.db.ReopenCheckpoints(ctx, ids)
}

func (w *world) Recall(ctx context.Context, subscriber string, recalls []flow.Recall) error {
	if err := w.ask("recall"); err != nil {
		return err
	}
	defer w.between()
	return w.table().Recall(ctx, subscriber, recalls)
}

func (w *world) Unmarked(ctx context.Context, subscriber string, after int64, most int) ([]cursor.Span, bool, error) {
	if err := w.ask("read the marks"); err != nil {
		return nil, false, err
	}
	defer w.between()
	return w.table().Unmarked(ctx, subscriber, after, most)
}

func (w *world) Walk(ctx context.Context, s roster.Subscriber, after int64, rows int) (eventsdb.WalkRow, bool, error) {
	if err := w.ask("walk"); err != nil {
		return eventsdb.WalkRow{}, false, err
	}
	defer w.between()
	return w.table().Walk(ctx, s, after, rows)
}

// Expand is where a replay begins: all that the subscriber has handled from there on must come
// again, in order.
func (w *world) Expand(ctx context.Context, subscriber string, busy []uuid.UUID, rows int) ([]schedule.Due, error) {
	if err := w.ask("expand"); err != nil {
		return nil, err
	}
	defer w.between()
	heads, err := w.table().Expand(ctx, subscriber, busy, rows)
	for _, h := range heads {
		w.Logf("expand from %d for %s", h.ID, subscriber)
		for _, r := range w.db.records {
			c := call{subscriber, r.id}
			if r.key == h.Aggregate && r.id >= h.ID && w.fate[c] == dispatch.Delivered && !w.overlap && !w.refused[r.id] {
				delete(w.fate, c)
			}
		}
	}
	return heads, err
}

// Sweep stops early now and then, as it does where there are many rows.
func (w *world) Sweep(ctx context.Context, subscriber string, after fetch.Passes, upTo int64, rows int) (fetch.Slice, error) {
	if err := w.ask("sweep"); err != nil {
		return fetch.Slice{}, err
	}
	if w.db.lastValue%3 == 0 {
		rows = 2
	}
	w.between()
	defer w.between()
	return w.table().Sweep(ctx, subscriber, after, upTo, rows)
}

// Sequence reads the last value first, and then the holders.
func (w *world) Sequence(context.Context) (q fetch.Sequence, err error) {
	if err := w.ask("read the sequence"); err != nil {
		return fetch.Sequence{}, err
	}
	defer w.between()
	q.LastValue = w.db.lastValue
	w.between()
	q.Holders = w.db.holders()
	return q, nil
}

func (w *world) Transactions(ctx context.Context, holders []string) (map[string]string, error) {
	if err := w.ask("look up transactions"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.db.Transactions(ctx, holders)
}

func (w *world) Ended(ctx context.Context, xids []string) ([]string, error) {
	if err := w.ask("ask which transactions have ended"); err != nil {
		return nil, err
	}
	defer w.between()
	return w.db.Ended(ctx, xids)
}
