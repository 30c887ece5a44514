package poller

import (
	"context"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// interleave performs a few random external actions, as if they ran concurrently with a statement.
func (s *simulation) interleave() {
	if s.quiet {
		return
	}
	for range uniform(6).Draw(s.T, "meanwhile") {
		s.externalAction()
	}
}

// beginStatement interleaves external actions, and occasionally simulates a rejected statement.
func (s *simulation) beginStatement(name string) error {
	s.interleave()
	if s.quiet || uniform(32).Draw(s.T, "refused") != 31 {
		return nil
	}
	s.Logf("the server rejects the statement %q", name)
	return errRejected
}

// The following methods implement [statements] on top of [modelDB]. Most interleave external
// actions twice: before the statement takes its snapshot, and before its result reaches the loop.
// The loop thus has to cope with stale results.

func (s *simulation) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	if err := s.beginStatement("fetch"); err != nil {
		return fetch.Page{}, err
	}
	defer s.interleave()
	p, err := s.view().Page(ctx, req)
	p.Retried = s.db.notifiesRetries && s.redrivesSeen != s.db.redrives
	s.redrivesSeen = s.db.redrives
	return p, err
}

func (s *simulation) ListensForRetries() bool { return s.db.notifiesRetries }

func (s *simulation) ByID(
	ctx context.Context, readers []roster.Subscriber, ids []int64, maxBytes int,
) ([]*queue.Row, error) {
	if err := s.beginStatement("fetch late commits"); err != nil {
		return nil, err
	}
	defer s.interleave()
	return s.view().ByID(ctx, readers, ids, maxBytes)
}

func (s *simulation) Reload(
	ctx context.Context,
	sub roster.Subscriber,
	lanes []queue.Reload,
	perLane, maxBytes int,
) ([]fetch.Reloaded, error) {
	if err := s.beginStatement("reload"); err != nil {
		return nil, err
	}
	defer s.interleave()
	return s.view().Reload(ctx, sub, lanes, perLane, maxBytes)
}

func (s *simulation) Due(
	ctx context.Context, subscriber string, r *readplan.Retries, known queue.Known, limit int,
) (readplan.DuePage, error) {
	if err := s.beginStatement("look for due retries"); err != nil {
		return readplan.DuePage{}, err
	}
	defer s.interleave()
	return s.view().Due(ctx, subscriber, r, known, limit)
}

func (s *simulation) DueScanned(ctx context.Context, subscribers []string, scans []*readplan.Retries) ([]readplan.Stored, error) {
	if err := s.beginStatement("compare the due retries with the scans"); err != nil {
		return nil, err
	}
	defer s.interleave()
	return s.view().DueScanned(ctx, subscribers, scans)
}

func (s *simulation) States(ctx context.Context, peers []int32) (fetch.States, error) {
	if err := s.beginStatement("read the subscribers' states"); err != nil {
		return fetch.States{}, err
	}
	defer func(n int64) { s.erasuresRead = n }(s.db.erasures)
	defer s.interleave()
	return s.view().States(ctx, peers)
}

func (s *simulation) ReportHeld(ctx context.Context, subscriber string, partitions partition.Set, running []int64) error {
	if err := s.beginStatement("report the running calls"); err != nil {
		return err
	}
	defer s.interleave()
	return s.db.ReportHeld(ctx, subscriber, partitions, running)
}

func (s *simulation) Workers(ctx context.Context) (int64, error) { return s.db.Workers(ctx) }

func (s *simulation) MakeDue(context.Context, string, int) (int64, error) { return 0, nil }

func (s *simulation) ForgetCheckpoints(ctx context.Context, lastValue int64) error {
	return s.db.ForgetCheckpoints(ctx, lastValue)
}

func (s *simulation) ReopenCheckpoints(ctx context.Context, ids []int64) error {
	return s.db.ReopenCheckpoints(ctx, ids)
}

func (s *simulation) Recall(ctx context.Context, subscriber string, recalls []flow.Recall) error {
	if err := s.beginStatement("recall"); err != nil {
		return err
	}
	defer s.interleave()
	return s.view().Recall(ctx, subscriber, recalls)
}

func (s *simulation) Unmarked(ctx context.Context, positions []fetch.Position, limit int) ([]fetch.Unread, error) {
	if err := s.beginStatement("read the flags"); err != nil {
		return nil, err
	}
	defer s.interleave()
	return s.view().Unmarked(ctx, positions, limit)
}

func (s *simulation) Backfill(ctx context.Context, subscriber string, rows int) (eventsdb.WalkRow, bool, error) {
	if err := s.beginStatement("walk"); err != nil {
		return eventsdb.WalkRow{}, false, err
	}
	defer s.interleave()
	return s.view().Backfill(ctx, subscriber, rows)
}

func (s *simulation) Expand(ctx context.Context, subscriber string, busy []uuid.UUID, rows int) ([]readplan.Due, error) {
	return s.expand(subscriber, func() ([]readplan.Due, error) { return s.view().Expand(ctx, subscriber, busy, rows) })
}

func (s *simulation) ExpandOne(ctx context.Context, subscriber string, id int64, rows int) ([]readplan.Due, error) {
	return s.expand(subscriber, func() ([]readplan.Due, error) { return s.view().ExpandOne(ctx, subscriber, id, rows) })
}

// expand starts a replay. It forgets the deliveries of the replayed events, so that the checks
// expect them again, in order.
func (s *simulation) expand(subscriber string, statement func() ([]readplan.Due, error)) ([]readplan.Due, error) {
	if err := s.beginStatement("expand"); err != nil {
		return nil, err
	}
	defer s.interleave()
	heads, err := statement()
	for _, h := range heads {
		s.Logf("expand from %d for %s", h.ID, subscriber)
		for _, r := range s.db.records {
			c := deliveryKey{subscriber, r.id}
			if r.key == h.Aggregate && r.id >= h.ID && s.lastOutcome[c] == dispatch.Delivered && !s.overlap && !s.rejected[r.id] {
				delete(s.lastOutcome, c)
			}
		}
	}
	return heads, err
}

// Sweep sometimes uses a tiny row limit, so that a pass takes several steps as in a large table.
func (s *simulation) Sweep(ctx context.Context, req fetch.SweepRequest) (fetch.Slice, error) {
	if err := s.beginStatement("sweep"); err != nil {
		return fetch.Slice{}, err
	}
	if s.db.lastValue%3 == 0 {
		req.Limit = 2
	}
	s.interleave()
	defer s.interleave()
	return s.view().Sweep(ctx, req)
}

// Sequence reads the last value and then the lock holders. As in PostgreSQL, other sessions can act
// between the two reads.
func (s *simulation) Sequence(context.Context) (q fetch.Sequence, err error) {
	if err := s.beginStatement("read the sequence"); err != nil {
		return fetch.Sequence{}, err
	}
	defer s.interleave()
	q.LastValue = s.db.lastValue
	s.interleave()
	q.Holders = s.db.holders()
	return q, nil
}

func (s *simulation) Transactions(ctx context.Context, holders []string) (map[string]string, error) {
	if err := s.beginStatement("look up transactions"); err != nil {
		return nil, err
	}
	defer s.interleave()
	return s.db.Transactions(ctx, holders)
}

func (s *simulation) Ended(ctx context.Context, xids []string) ([]string, error) {
	if err := s.beginStatement("ask which transactions have ended"); err != nil {
		return nil, err
	}
	defer s.interleave()
	return s.db.Ended(ctx, xids)
}
