package states

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// reference specifies [Counter]. It downloads each event, and counts its [Derived] state.
type reference struct {
	*Counter
	tx      pgx.Tx
	seen    map[int64]bool
	events  []*Derived
	lagging []scanProgress
}

func countByReference(t *testing.T, tx pgx.Tx, r *Roster, limit int64) *reference {
	t.Helper()
	c := &reference{Counter: r.newCounter(now, limit, ForStatus), tx: tx, seen: make(map[int64]bool)}
	for _, count := range []func(context.Context) error{c.countUnmarked, c.countOwed, c.countFailedRows, c.countUnpublished} {
		noError(t, "count by reference", count(t.Context()))
	}
	for _, p := range c.lagging {
		wants := func(e *Derived) bool {
			unmarked := func(l Delivery) bool { return !l.fromOwedRow && l.State != Dead }
			return e.ID <= p.reached && slices.ContainsFunc(e.OutstandingFor(p.Name), unmarked)
		}
		if !slices.ContainsFunc(c.events, wants) {
			c.PerSubscriber[p.Name].LongestDue.KeepEarlier(p.first.ID, p.first.At)
		}
	}
	return c
}

// add counts the given deliveries of one event. Dead letters are counted separately, in SQL.
func (c *Counts) add(s *Derived, deliveries []Delivery, now time.Time) {
	worst := Published
	anyLive := false
	anyNotOwed := false
	rowCounted := false
	for _, l := range deliveries {
		worst = worseState(worst, l.Standing())
		anyLive = anyLive || l.State != Dead
		anyNotOwed = anyNotOwed || !l.fromOwedRow
		c.LongestDue.KeepEarlier(s.ID, s.dueAt(l))
		// A failure stored in events.outbox counts once, however many subscribers share it.
		alreadyCounted := l.FromEventRow && rowCounted
		if l.State != Retrying || alreadyCounted {
			continue
		}
		c.Retrying++
		rowCounted = rowCounted || l.FromEventRow
		if l.NextRetryAt == nil || !l.NextRetryAt.After(now) {
			c.Due++
		}
		if l.NextRetryAt != nil {
			c.NextRetry.KeepEarlier(s.ID, *l.NextRetryAt)
		}
	}
	if !anyLive {
		return
	}

	c.Undelivered++
	c.BlocksPublishedAt = c.BlocksPublishedAt || s.PublishedAt == nil
	c.Oldest.KeepEarlier(s.ID, s.OccurredAt)
	switch worst {
	case Waiting:
		c.Pending++
	case Held:
		c.Held++
	default:
		return
	}
	hasLowestID := c.FirstPending.At.IsZero() || s.ID < c.FirstPending.ID
	if anyNotOwed && !s.OccurredAt.IsZero() && hasLowestID {
		c.FirstPending = EventTime{s.ID, s.OccurredAt}
	}
}

// add counts an event in the total and for its subscribers and groups, unless it was already
// counted.
func (c *reference) add(s *Derived) {
	if c.seen[s.ID] {
		return
	}
	c.seen[s.ID] = true
	c.Total.add(s, s.Outstanding, c.now)
	nobodyWaits := len(s.Outstanding) == 1 && s.Outstanding[0].Subscriber == ""
	if nobodyWaits && s.Outstanding[0].State == Waiting {
		c.Unstamped.add(s, s.Outstanding, c.now)
	}

	byGroup := make(map[string][]Delivery)
	for i, l := range s.Outstanding {
		if l.Subscriber == "" && l.FromEventRow {
			continue
		}
		c.PerSubscriber[l.Subscriber].add(s, s.Outstanding[i:i+1], c.now)
		if m := c.Member(l.Subscriber); m.Registered {
			byGroup[m.GroupName] = append(byGroup[m.GroupName], l)
		}
	}
	for group, deliveries := range byGroup {
		c.PerGroup[group].add(s, deliveries, c.now)
	}

	c.events = append(c.events, s)
}

// addNew reads and counts the events among ids that were not counted yet. It modifies ids.
func (c *reference) addNew(ctx context.Context, ids []int64) error {
	unseen := slices.DeleteFunc(ids, func(id int64) bool { return c.seen[id] })
	return c.ForEachState(ctx, unseen, false, c.add)
}

// countUnmarked counts the events that subscribers have not marked yet. A subscriber marks an event
// as processed by setting a bit in events.outbox_mark.
func (c *reference) countUnmarked(ctx context.Context) error {
	scans, err := c.planMarkScans(ctx, c.Members)
	if err != nil {
		return err
	}
	for _, scan := range scans {
		if err := c.countScan(ctx, scan); err != nil {
			return err
		}
	}
	return nil
}

// countScan counts the events of one scan. A subscriber drops out of the scan when it exceeds the
// limit.
func (c *reference) countScan(ctx context.Context, scan markScan) (err error) {
	unmarked := map[string]int64{"": 0} // The placeholder keeps slices.Max from panicking.
	firstUnmarked := make(map[string]EventTime)
	ignoresEventRow := func(name string) bool { return !c.Member(name).usesEventRow() }
	var scanned int64

	rest := allIDs
	for !rest.empty() && len(scan.subscribers) > 0 {
		highest := slices.Max(slices.Collect(maps.Values(unmarked)))
		find := c.unmarkedSource(Filter{}, scan)
		var ids []int64
		ids, rest, err = find(ctx, rest, min(readBatchSize, c.limit+1-highest))
		if err != nil {
			return err
		}
		found := len(ids)
		if found == 0 {
			return nil
		}
		reached := slices.Max(ids)
		scanned += int64(found)
		deadRowsApplyToAll := scan.state == Unpublished && !slices.ContainsFunc(scan.subscribers, ignoresEventRow)
		if deadRowsApplyToAll {
			ids, err = c.withoutDead(ctx, ids)
			if err != nil {
				return err
			}
		}
		skippedDead := int64(found - len(ids))

		inBatch := make(map[string]int64)
		err = c.ForEachState(ctx, ids, false, func(s *Derived) {
			c.add(s)
			for _, name := range s.UnmarkedBy {
				inBatch[name]++
				if firstUnmarked[name].At.IsZero() {
					firstUnmarked[name] = EventTime{s.ID, s.OccurredAt}
				}
			}
		})
		if err != nil {
			return err
		}

		// If scan.firstID is set, it is only an estimate of where the subscriber started. Any
		// number of events above it may have been published before that start. Those do not count
		// as unmarked and would never end the scan, so also limit the number of scanned events.
		scannedTooMany := scan.firstID != allIDs.first && scanned > 2*c.limit
		var remaining []string
		for _, name := range scan.subscribers {
			unmarked[name] += inBatch[name] + skippedDead
			if unmarked[name] <= c.limit && !scannedTooMany {
				remaining = append(remaining, name)
				continue
			}
			delete(unmarked, name)
			c.capSubscriber(c.Member(name), firstUnmarked[name], reached)
		}
		scan.subscribers = remaining
	}
	return nil
}

// capSubscriber records that m has more unmarked events than were counted. first is m's first
// unmarked event of any type. It is used to measure m's lag if m subscribes to none of its unmarked
// events up to the id reached.
func (c *reference) capSubscriber(m *Member, first EventTime, reached int64) {
	for _, counts := range c.countsFor(m) {
		counts.Capped = true
	}
	c.lagging = append(c.lagging, scanProgress{Member: m, first: first, reached: reached})
}

// withoutDead removes from ids the events that are dead letters according to events.outbox. It uses
// the index of dead letters, because they can be scattered over a large table, where reading their
// rows would cost one page each.
func (c *reference) withoutDead(ctx context.Context, ids []int64) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	findDead := c.RowSource(Filter{}, Dead)
	dead, _, err := findDead(ctx, Span{first: slices.Min(ids), last: slices.Max(ids)}, int64(len(ids)))
	slices.Sort(dead)
	return slices.DeleteFunc(ids, func(id int64) bool {
		_, isDead := slices.BinarySearch(dead, id)
		return isDead
	}), err
}

// countOwed counts each subscriber's retries, dead letters and replays in events.outbox_owed.
func (c *reference) countOwed(ctx context.Context) error {
	for _, m := range c.Members {
		var dead int64
		var live []int64 // The examples have fewer than 1,000 owed rows, so all of them count.
		err := c.tx.QueryRow(ctx, `SELECT LEAST(count(*) FILTER (WHERE next_retry_at = 'infinity'), $2),
				array_agg(outbox_id) FILTER (WHERE next_retry_at < 'infinity')
			FROM events.outbox_owed WHERE subscriber = $1`, m.Name, c.limit+1).Scan(&dead, &live)
		if err != nil {
			return err
		}
		for _, counts := range c.countsFor(m) {
			counts.Dead += dead
			counts.DeadCapped = counts.DeadCapped || dead > c.limit
		}
		if !m.Owed {
			continue
		}

		later, complete, err := c.idsFromOwed(ctx, []*Member{m}, false, c.limit)
		if err != nil {
			return err
		}
		if err := c.addNew(ctx, slices.Concat(live, later)); err != nil {
			return err
		}

		capped := int64(len(live)) > c.limit
		if capped {
			c.selection.owingMore = append(c.selection.owingMore, m)
		}
		retryingCapped := capped && c.PerSubscriber[m.Name].Retrying > 0
		for _, counts := range c.countsFor(m) {
			counts.Capped = counts.Capped || capped || !complete
			counts.RetryingCapped = counts.RetryingCapped || retryingCapped
		}
	}
	return nil
}

// countFailedRows counts the failures stored in events.outbox. They belong to the row readers.
func (c *reference) countFailedRows(ctx context.Context) error {
	if c.namedGroupOnly || c.Mirrored {
		return nil
	}
	dead, err := c.Queries.CountDeadRows(ctx, c.limit+1)
	if err != nil {
		return err
	}
	retrying, err := c.Queries.RowsInRetry(ctx, c.limit+1)
	if err != nil {
		return err
	}

	c.Total.Dead += dead
	c.PerGroup[""].Dead += dead
	affected := []*Counts{&c.Total, c.PerGroup[""]}
	for _, m := range c.MembersWhere((*Member).usesEventRow) {
		affected = append(affected, c.PerSubscriber[m.Name])
	}
	for _, counts := range affected {
		counts.DeadCapped = counts.DeadCapped || dead > c.limit
		counts.RetryingCapped = counts.RetryingCapped || int64(len(retrying)) > c.limit
	}

	if err := c.attributeDeadRows(ctx, dead); err != nil {
		return err
	}
	return c.addNew(ctx, retrying)
}

// countUnpublished counts the remaining unpublished events, which no subscriber waits for. If
// failed events use up the limit, it scans a second time, backwards from the newest event.
func (c *reference) countUnpublished(ctx context.Context) error {
	if c.namedGroupOnly {
		return nil
	}
	findUnpublished := c.RowSource(Filter{}, Unpublished)
	for _, descending := range []bool{false, true} {
		ids, rest, err := findUnpublished(ctx, Span{allIDs.first, allIDs.last, descending}, c.limit+1)
		if err != nil {
			return err
		}
		ids, err = c.withoutDead(ctx, ids)
		if err != nil {
			return err
		}
		if err := c.addNew(ctx, ids); err != nil || rest.empty() {
			return err
		}
		c.Unstamped.Capped = true
		c.Total.Capped = c.Total.Capped || !c.Mirrored || c.Unstamped.Undelivered > 0
		if c.Total.Pending+c.Total.Held > c.limit && len(c.selection.owingMore) == 0 {
			break
		}
	}
	return nil
}

// dueAt returns the earliest time at which a worker could attempt the delivery l. It returns the
// zero time if l is dead or waits behind an earlier event.
func (s *Derived) dueAt(l Delivery) time.Time {
	switch {
	case l.State == Dead, l.Behind != 0:
		return time.Time{}
	case l.NextRetryAt != nil:
		return *l.NextRetryAt
	}
	return s.OccurredAt
}
