package states

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/outbox/outbox/admin/internal/aggregate"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// Counter counts outstanding deliveries in total, per group and per subscriber, for admin.Look
// and admin.CountBacklog.
//
// Counting stops just above limit, so that it stays cheap on a large table. The limit applies to
// each subscriber separately, so one that lags far behind does not hide the problems of the others.
type Counter struct {
	*Roster
	now   time.Time
	limit int64
	seen  map[int64]bool // ids of the events that were already counted

	Total                   Counts
	PerGroup, PerSubscriber map[string]*Counts
	// Unstamped counts the events that no subscriber waits for, but whose published_at is not set.
	Unstamped Counts
	// visit, if not nil, is called once for each counted event.
	visit func(*Derived)
}

// Counts holds the counts for a set of subscribers. An event counts as pending or held
// according to its worst state among them. A failure counts once for each subscriber that failed.
type Counts struct {
	Pending, Held, Retrying, Dead int64
	// Due counts the retrying deliveries whose next attempt is due.
	Due int64
	// Undelivered counts the events that have an outstanding delivery other than a dead letter.
	Undelivered int64
	// These flags are set if counting stopped at the limit, which makes Undelivered, Retrying or
	// Dead a lower bound.
	Capped, RetryingCapped, DeadCapped bool
	// Aggregates is the set of aggregates with undelivered events. It is nil except in the counts
	// of a single subscriber.
	Aggregates map[aggregate.Ref]bool
	// BlocksPublishedAt is true if an event stays unpublished until these subscribers process it.
	BlocksPublishedAt bool

	// Oldest is the undelivered event with the earliest occurred_at.
	Oldest EventTime
	// FirstPending is the pending or held event with the lowest id, excluding resends and replays.
	FirstPending EventTime
	// LongestDue is the event that has been ready for delivery the longest.
	LongestDue EventTime
	// NextRetry is the event whose next retry comes first.
	NextRetry EventTime
}

// EventTime pairs an event id with a time. A zero time means that there is no such event.
type EventTime struct {
	ID int64
	At time.Time
}

// KeepEarlier replaces e if at is earlier. The lower id wins a tie, and a zero at is ignored.
func (e *EventTime) KeepEarlier(id int64, at time.Time) {
	winsTie := at.Equal(e.At) && id < e.ID
	isEarliest := e.At.IsZero() || at.Before(e.At) || winsTie
	if !at.IsZero() && isEarliest {
		*e = EventTime{id, at}
	}
}

// Age returns the time since e.At. It is 0 if that is in the future, or there is no event.
func (e EventTime) Age(now time.Time) time.Duration {
	if e.At.IsZero() {
		return 0
	}
	return max(0, now.Sub(e.At))
}

// TimeOrNil returns e.At, or nil if there is no event.
func (e EventTime) TimeOrNil() *time.Time {
	if e.At.IsZero() {
		return nil
	}
	return &e.At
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
	c.BlocksPublishedAt = c.BlocksPublishedAt || anyNotOwed && s.PublishedAt == nil
	c.Oldest.KeepEarlier(s.ID, s.OccurredAt)
	if c.Aggregates != nil {
		c.Aggregates[s.aggregateRef()] = true
	}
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

// Backlog returns the number of undelivered events.
func (c *Counts) Backlog() Number { return Number{c.Undelivered, c.Capped} }

// CountEvents counts up to limit+1 events for each subscriber and kind of delivery. The extra event
// shows whether the limit was exceeded. visit may be nil.
func (r *Roster) CountEvents(
	ctx context.Context, now time.Time, limit int64, visit func(*Derived),
) (*Counter, error) {
	c := &Counter{
		Roster:        r,
		now:           now,
		limit:         limit,
		seen:          make(map[int64]bool),
		PerGroup:      map[string]*Counts{"": {}},
		PerSubscriber: make(map[string]*Counts),
		visit:         visit,
	}
	for _, m := range r.Members {
		c.PerGroup[m.GroupName] = &Counts{}
		c.PerSubscriber[m.Name] = &Counts{Aggregates: make(map[aggregate.Ref]bool)}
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
func (c *Counter) add(s *Derived) {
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
	for i, l := range s.KeptFor {
		c.PerSubscriber[l.Subscriber].add(s, s.KeptFor[i:i+1], c.now)
	}

	if c.visit != nil {
		c.visit(s)
	}
}

// addNew reads and counts the events among ids that were not counted yet. It modifies ids.
func (c *Counter) addNew(ctx context.Context, ids []int64) error {
	unseen := slices.DeleteFunc(ids, func(id int64) bool { return c.seen[id] })
	return c.ForEachState(ctx, unseen, false, c.add)
}

// HeldCapped reports whether the total of held events is a lower bound.
func (c *Counter) HeldCapped() bool {
	for _, counts := range c.PerSubscriber {
		// Counting stopped at the limit, and the subscriber's failures may block some of the events
		// beyond it.
		if counts.Capped && counts.Retrying > 0 {
			return true
		}
	}
	return c.Total.Capped && c.hasRowInRetry
}

// countsFor returns all counts that m's events contribute to. m's own counts come first.
func (c *Counter) countsFor(m *Member) []*Counts {
	if !m.Registered {
		return []*Counts{c.PerSubscriber[m.Name], &c.Total}
	}
	return []*Counts{c.PerSubscriber[m.Name], c.PerGroup[m.GroupName], &c.Total}
}

// countUnmarked counts the events that subscribers have not marked yet. A subscriber marks an event
// as processed by setting a bit in events.outbox_mark.
func (c *Counter) countUnmarked(ctx context.Context) error {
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
func (c *Counter) countScan(ctx context.Context, scan markScan) (err error) {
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
			c.capSubscriber(c.Member(name), firstUnmarked[name])
		}
		scan.subscribers = remaining
	}
	return nil
}

// capSubscriber records that m has more unmarked events than were counted. first is m's first
// unmarked event of any type. It is used to measure m's lag if m subscribes to none of the counted
// events.
func (c *Counter) capSubscriber(m *Member, first EventTime) {
	for i, counts := range c.countsFor(m) {
		// A subscriber that has left the unnamed group affects only its own counts, at index 0.
		counts.Capped = counts.Capped || i == 0 || !m.IsFormer()
	}
	if counts := c.PerSubscriber[m.Name]; counts.Undelivered == 0 {
		counts.LongestDue = first
	}
}

// withoutDead removes from ids the events that are dead letters according to events.outbox. It uses
// the index of dead letters, because they can be scattered over a large table, where reading their
// rows would cost one page each.
func (c *Counter) withoutDead(ctx context.Context, ids []int64) ([]int64, error) {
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
func (c *Counter) countOwed(ctx context.Context) error {
	for _, m := range c.Members {
		dead, err := c.Queries.CountDeadOwed(ctx, eventsdb.CountDeadOwedParams{Subscriber: m.Name, Bound: c.limit + 1})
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

		live, err := c.Queries.LiveOwed(ctx, eventsdb.LiveOwedParams{Subscriber: m.Name, Bound: c.limit + 1})
		if err != nil {
			return err
		}
		later, complete, err := c.idsFromOwed(ctx, []*Member{m}, false, c.limit)
		if err != nil {
			return err
		}
		if err := c.addNew(ctx, slices.Concat(live, later)); err != nil {
			return err
		}

		capped := int64(len(live)) > c.limit
		retryingCapped := capped && c.PerSubscriber[m.Name].Retrying > 0
		for _, counts := range c.countsFor(m) {
			counts.Capped = counts.Capped || capped || !complete
			counts.RetryingCapped = counts.RetryingCapped || retryingCapped
		}
	}
	return nil
}

// countFailedRows counts the failures stored in events.outbox. They belong to the unnamed group.
func (c *Counter) countFailedRows(ctx context.Context) error {
	if c.namedGroupOnly {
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

// attributeDeadRows adds the dead letters in events.outbox to the counts of the subscribers that
// have not received them.
func (c *Counter) attributeDeadRows(ctx context.Context, deadRows int64) error {
	if deadRows == 0 {
		return nil
	}
	params := eventsdb.CountDeadRowsBySubscriberParams{DeadRows: deadRows}
	for _, m := range c.MembersWhere((*Member).usesEventRow) {
		params.Subscribers = append(params.Subscribers, m.Name)
	}
	counts, err := c.Queries.CountDeadRowsBySubscriber(ctx, params)
	for _, count := range counts {
		c.PerSubscriber[count.Name].Dead += count.Dead
	}
	return err
}

// countUnpublished counts the remaining unpublished events, which no subscriber waits for. If
// failed events use up the limit, it scans a second time, backwards from the newest event.
func (c *Counter) countUnpublished(ctx context.Context) error {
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
		c.Total.Capped = true
		c.Unstamped.Capped = true
		if c.Total.Pending+c.Total.Held > c.limit {
			break
		}
	}
	return nil
}

// Limit bounds the ids that a scan lists, and the figure that a lower bound displays. It equals
// admin.ProblemsAtMost.
const Limit = 10_000

// Number is a count that may be a lower bound. It converts to admin.Number.
type Number struct {
	N       int64
	AtLeast bool
}

// String formats the number for display, such as "1,284", or "10,000+" for a lower bound.
func (n Number) String() string {
	if n.AtLeast {
		return words.Count(min(n.N, Limit)) + "+"
	}
	return words.Count(n.N)
}

// Of formats the number with a noun, such as "1 event" or "10,000+ events". Pass the singular.
func (n Number) Of(noun string) string {
	if n.AtLeast {
		return n.String() + " " + words.Plural(noun)
	}
	return words.Quantity(n.N, noun)
}
