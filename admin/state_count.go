package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/outbox/outbox/admin/internal/aggregate"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// backlogCounter counts outstanding deliveries in total, per group and per subscriber, for [Look]
// and [CountBacklog].
//
// Counting stops just above limit, so that it stays cheap on a large table. The limit applies to
// each subscriber separately, so one that lags far behind does not hide the problems of the others.
type backlogCounter struct {
	*roster
	now   time.Time
	limit int64
	seen  map[int64]bool // ids of the events that were already counted

	total                   eventCounts
	perGroup, perSubscriber map[string]*eventCounts
	// unstamped counts the events that no subscriber waits for, but whose published_at is not set.
	unstamped eventCounts
	// visit, if not nil, is called once for each counted event.
	visit func(*eventState)
}

// eventCounts holds the counts for a set of subscribers. An event counts as pending or held
// according to its worst state among them. A failure counts once for each subscriber that failed.
type eventCounts struct {
	pending, held, retrying, dead int64
	// due counts the retrying deliveries whose next attempt is due.
	due int64
	// undelivered counts the events that have an outstanding delivery other than a dead letter.
	undelivered int64
	// These flags are set if counting stopped at the limit, which makes undelivered, retrying or
	// dead a lower bound.
	capped, retryingCapped, deadCapped bool
	// aggregates is the set of aggregates with undelivered events. It is nil except in the counts
	// of a single subscriber.
	aggregates map[aggregate.Ref]bool
	// blocksPublishedAt is true if an event stays unpublished until these subscribers process it.
	blocksPublishedAt bool

	// oldest is the undelivered event with the earliest occurred_at.
	oldest eventTime
	// firstPending is the pending or held event with the lowest id, excluding resends and replays.
	firstPending eventTime
	// longestDue is the event that has been ready for delivery the longest.
	longestDue eventTime
	// nextRetry is the event whose next retry comes first.
	nextRetry eventTime
}

// eventTime pairs an event id with a time. A zero time means that there is no such event.
type eventTime struct {
	id int64
	at time.Time
}

// keepEarlier replaces e if at is earlier. The lower id wins a tie, and a zero at is ignored.
func (e *eventTime) keepEarlier(id int64, at time.Time) {
	if !at.IsZero() && (e.at.IsZero() || at.Before(e.at) || at.Equal(e.at) && id < e.id) {
		*e = eventTime{id, at}
	}
}

func (e eventTime) age(now time.Time) time.Duration {
	if e.at.IsZero() {
		return 0
	}
	return max(0, now.Sub(e.at))
}

func (e eventTime) timeOrNil() *time.Time {
	if e.at.IsZero() {
		return nil
	}
	return &e.at
}

// add counts the given deliveries of one event. Dead letters are counted separately, in SQL.
func (c *eventCounts) add(s *eventState, deliveries []statesDelivery, now time.Time) {
	worst := statesPublished
	anyLive := false
	anyNotOwed := false
	rowCounted := false
	for _, l := range deliveries {
		worst = worseState(worst, l.Standing())
		anyLive = anyLive || l.State != statesDead
		anyNotOwed = anyNotOwed || !l.fromOwedRow
		c.longestDue.keepEarlier(s.ID, s.dueAt(l))
		// A failure stored in events.outbox counts once, however many subscribers share it.
		if l.State != statesRetrying || l.fromEventRow && rowCounted {
			continue
		}
		c.retrying++
		rowCounted = rowCounted || l.fromEventRow
		if l.NextRetryAt == nil || !l.NextRetryAt.After(now) {
			c.due++
		}
		if l.NextRetryAt != nil {
			c.nextRetry.keepEarlier(s.ID, *l.NextRetryAt)
		}
	}
	if !anyLive {
		return
	}

	c.undelivered++
	c.blocksPublishedAt = c.blocksPublishedAt || anyNotOwed && s.PublishedAt == nil
	c.oldest.keepEarlier(s.ID, s.OccurredAt)
	if c.aggregates != nil {
		c.aggregates[aggregate.Ref{Type: s.AggregateType, ID: s.AggregateID}] = true
	}
	switch worst {
	case statesWaiting:
		c.pending++
	case statesHeld:
		c.held++
	default:
		return
	}
	if anyNotOwed && !s.OccurredAt.IsZero() && (c.firstPending.at.IsZero() || s.ID < c.firstPending.id) {
		c.firstPending = eventTime{s.ID, s.OccurredAt}
	}
}

func (c *eventCounts) backlog() statesNumber { return statesNumber{c.undelivered, c.capped} }

// countEvents counts up to limit+1 events for each subscriber and kind of delivery. The extra event
// shows whether the limit was exceeded. visit may be nil.
func (r *roster) countEvents(
	ctx context.Context, now time.Time, limit int64, visit func(*eventState),
) (*backlogCounter, error) {
	c := &backlogCounter{
		roster:        r,
		now:           now,
		limit:         limit,
		seen:          make(map[int64]bool),
		perGroup:      map[string]*eventCounts{"": {}},
		perSubscriber: make(map[string]*eventCounts),
		visit:         visit,
	}
	for _, m := range r.members {
		c.perGroup[m.GroupName] = &eventCounts{}
		c.perSubscriber[m.Name] = &eventCounts{aggregates: make(map[aggregate.Ref]bool)}
	}

	steps := []func(context.Context) error{c.countUnmarked, c.countOwed, c.countFailedRows, c.countUnpublished}
	for _, count := range steps {
		if err := count(ctx); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// add counts an event in the total and for its subscribers and groups, unless it was already
// counted.
func (c *backlogCounter) add(s *eventState) {
	if c.seen[s.ID] {
		return
	}
	c.seen[s.ID] = true
	c.total.add(s, s.outstanding, c.now)
	if len(s.outstanding) == 1 && s.outstanding[0].Subscriber == "" && s.outstanding[0].State == statesWaiting {
		c.unstamped.add(s, s.outstanding, c.now)
	}

	byGroup := make(map[string][]statesDelivery)
	for i, l := range s.outstanding {
		if l.Subscriber == "" && l.fromEventRow {
			continue
		}
		c.perSubscriber[l.Subscriber].add(s, s.outstanding[i:i+1], c.now)
		if m := c.member(l.Subscriber); m.Registered {
			byGroup[m.GroupName] = append(byGroup[m.GroupName], l)
		}
	}
	for group, deliveries := range byGroup {
		c.perGroup[group].add(s, deliveries, c.now)
	}
	for i, l := range s.keptFor {
		c.perSubscriber[l.Subscriber].add(s, s.keptFor[i:i+1], c.now)
	}

	if c.visit != nil {
		c.visit(s)
	}
}

// addNew reads and counts the events among ids that were not counted yet. It modifies ids.
func (c *backlogCounter) addNew(ctx context.Context, ids []int64) error {
	unseen := slices.DeleteFunc(ids, func(id int64) bool { return c.seen[id] })
	return c.forEachState(ctx, unseen, false, c.add)
}

// heldCapped reports whether the total of held events is a lower bound.
func (c *backlogCounter) heldCapped() bool {
	for _, counts := range c.perSubscriber {
		// Counting stopped at the limit, and the subscriber's failures may block some of the events
		// beyond it.
		if counts.capped && counts.retrying > 0 {
			return true
		}
	}
	return c.total.capped && c.hasRowInRetry
}

// countsFor returns all counts that m's events contribute to. m's own counts come first.
func (c *backlogCounter) countsFor(m *member) []*eventCounts {
	if !m.Registered {
		return []*eventCounts{c.perSubscriber[m.Name], &c.total}
	}
	return []*eventCounts{c.perSubscriber[m.Name], c.perGroup[m.GroupName], &c.total}
}

// countUnmarked counts the events that subscribers have not marked yet. A subscriber marks an event
// as processed by setting a bit in events.outbox_mark.
func (c *backlogCounter) countUnmarked(ctx context.Context) error {
	scans, err := c.planMarkScans(ctx, c.members)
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
func (c *backlogCounter) countScan(ctx context.Context, scan markScan) (err error) {
	unmarked := map[string]int64{"": 0} // The placeholder keeps slices.Max from panicking.
	firstUnmarked := make(map[string]eventTime)
	ignoresEventRow := func(name string) bool { return !c.member(name).usesEventRow() }
	var scanned int64

	rest := allIDs
	for !rest.empty() && len(scan.subscribers) > 0 {
		highest := slices.Max(slices.Collect(maps.Values(unmarked)))
		find := c.unmarkedSource(statesFilter{}, scan)
		var ids []int64
		ids, rest, err = find(ctx, rest, min(readBatchSize, c.limit+1-highest))
		if err != nil {
			return err
		}
		found := len(ids)
		scanned += int64(found)
		if scan.state == statesUnpublished && !slices.ContainsFunc(scan.subscribers, ignoresEventRow) {
			ids, err = c.withoutDead(ctx, ids)
			if err != nil {
				return err
			}
		}
		skippedDead := int64(found - len(ids))

		inBatch := make(map[string]int64)
		err = c.forEachState(ctx, ids, false, func(s *eventState) {
			c.add(s)
			for _, name := range s.unmarkedBy {
				inBatch[name]++
				if firstUnmarked[name].at.IsZero() {
					firstUnmarked[name] = eventTime{s.ID, s.OccurredAt}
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
			c.capSubscriber(c.member(name), firstUnmarked[name])
		}
		scan.subscribers = remaining
	}
	return nil
}

// capSubscriber records that m has more unmarked events than were counted. first is m's first
// unmarked event of any type. It is used to measure m's lag if m subscribes to none of the counted
// events.
func (c *backlogCounter) capSubscriber(m *member, first eventTime) {
	for i, counts := range c.countsFor(m) {
		// A subscriber that has left the unnamed group affects only its own counts, at index 0.
		counts.capped = counts.capped || i == 0 || !m.isFormer()
	}
	if counts := c.perSubscriber[m.Name]; counts.undelivered == 0 {
		counts.longestDue = first
	}
}

// withoutDead removes from ids the events that are dead letters according to events.outbox. It uses
// the index of dead letters, because they can be scattered over a large table, where reading their
// rows would cost one page each.
func (c *backlogCounter) withoutDead(ctx context.Context, ids []int64) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	findDead := c.rowSource(statesFilter{}, statesDead)
	dead, _, err := findDead(ctx, span{first: slices.Min(ids), last: slices.Max(ids)}, int64(len(ids)))
	slices.Sort(dead)
	return slices.DeleteFunc(ids, func(id int64) bool {
		_, isDead := slices.BinarySearch(dead, id)
		return isDead
	}), err
}

// countOwed counts each subscriber's retries, dead letters and replays in events.outbox_owed.
func (c *backlogCounter) countOwed(ctx context.Context) error {
	for _, m := range c.members {
		dead, err := c.q.CountDeadOwed(ctx, eventsdb.CountDeadOwedParams{Subscriber: m.Name, Bound: c.limit + 1})
		if err != nil {
			return err
		}
		for _, counts := range c.countsFor(m) {
			counts.dead += dead
			counts.deadCapped = counts.deadCapped || dead > c.limit
		}
		if !m.Owed {
			continue
		}

		live, err := c.q.LiveOwed(ctx, eventsdb.LiveOwedParams{Subscriber: m.Name, Bound: c.limit + 1})
		if err != nil {
			return err
		}
		later, complete, err := c.idsFromOwed(ctx, []*member{m}, false, c.limit)
		if err != nil {
			return err
		}
		if err := c.addNew(ctx, slices.Concat(live, later)); err != nil {
			return err
		}

		capped := int64(len(live)) > c.limit
		for _, counts := range c.countsFor(m) {
			counts.capped = counts.capped || capped || !complete
			counts.retryingCapped = counts.retryingCapped || capped && c.perSubscriber[m.Name].retrying > 0
		}
	}
	return nil
}

// countFailedRows counts the failures stored in events.outbox. They belong to the unnamed group.
func (c *backlogCounter) countFailedRows(ctx context.Context) error {
	if c.namedGroupOnly {
		return nil
	}
	dead, err := c.q.CountDeadRows(ctx, c.limit+1)
	if err != nil {
		return err
	}
	retrying, err := c.q.RowsInRetry(ctx, c.limit+1)
	if err != nil {
		return err
	}

	c.total.dead += dead
	c.perGroup[""].dead += dead
	affected := []*eventCounts{&c.total, c.perGroup[""]}
	for _, m := range c.membersWhere((*member).usesEventRow) {
		affected = append(affected, c.perSubscriber[m.Name])
	}
	for _, counts := range affected {
		counts.deadCapped = counts.deadCapped || dead > c.limit
		counts.retryingCapped = counts.retryingCapped || int64(len(retrying)) > c.limit
	}

	if err := c.attributeDeadRows(ctx, dead); err != nil {
		return err
	}
	return c.addNew(ctx, retrying)
}

// attributeDeadRows adds the dead letters in events.outbox to the counts of the subscribers that
// have not received them.
func (c *backlogCounter) attributeDeadRows(ctx context.Context, deadRows int64) error {
	if deadRows == 0 {
		return nil
	}
	params := eventsdb.CountDeadRowsBySubscriberParams{DeadRows: deadRows}
	for _, m := range c.membersWhere((*member).usesEventRow) {
		params.Subscribers = append(params.Subscribers, m.Name)
	}
	counts, err := c.q.CountDeadRowsBySubscriber(ctx, params)
	for _, count := range counts {
		c.perSubscriber[count.Name].dead += count.Dead
	}
	return err
}

// countUnpublished counts the remaining unpublished events, which no subscriber waits for. If
// failed events use up the limit, it scans a second time, backwards from the newest event.
func (c *backlogCounter) countUnpublished(ctx context.Context) error {
	if c.namedGroupOnly {
		return nil
	}
	findUnpublished := c.rowSource(statesFilter{}, statesUnpublished)
	for _, descending := range []bool{false, true} {
		ids, rest, err := findUnpublished(ctx, span{allIDs.first, allIDs.last, descending}, c.limit+1)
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
		c.total.capped = true
		c.unstamped.capped = true
		if c.total.pending+c.total.held > c.limit {
			break
		}
	}
	return nil
}

// statesLimit bounds the ids that a scan lists, and the figure that a lower bound displays. It equals
// admin.ProblemsAtMost.
const statesLimit = 10_000

// statesNumber is a count that may be a lower bound. It converts to admin.Number.
type statesNumber struct {
	N       int64
	AtLeast bool
}

// String formats the number for display, such as "1,284", or "10,000+" for a lower bound.
func (n statesNumber) String() string {
	if n.AtLeast {
		return words.Count(min(n.N, statesLimit)) + "+"
	}
	return words.Count(n.N)
}

// Of formats the number with a noun, such as "1 event" or "10,000+ events". Pass the singular.
func (n statesNumber) Of(noun string) string {
	if n.AtLeast {
		return n.String() + " " + words.Plural(noun)
	}
	return words.Quantity(n.N, noun)
}
