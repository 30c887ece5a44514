package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// Number is a count that may have stopped at a bound.
type Number struct {
	N       int64
	AtLeast bool // there may be more
}

// String writes the number as every screen shows it: 1,284 or 10,000+.
func (n Number) String() string {
	if n.AtLeast {
		return words.Count(min(n.N, ProblemsAtMost)) + "+"
	}
	return words.Count(n.N)
}

// Of writes the number with a noun: "1 event" or "10,000+ events".
func (n Number) Of(noun string) string {
	if n.AtLeast {
		return n.String() + " " + words.Plural(noun)
	}
	return words.Events(n.N, noun)
}

// backlogCounter counts the events that subscribers lack. Each subscriber has a bound of its own, so one
// that is far behind hides nothing about the others.
type backlogCounter struct {
	*roster
	now   time.Time
	most int64
	seen map[int64]bool

	total               eventCounts
	groups, subscribers map[string]*eventCounts
	// unstamped has the unpublished events that no subscriber lacks.
	unstamped eventCounts
	// visit, if set, sees each event once.
	visit func(*eventState)
}

// eventCounts counts events for some subscribers. An event is pending or held by its worst state among
// them. A failure counts for each subscriber that has it.
type eventCounts struct {
	pending, held, retrying, due, dead int64
	undelivered                             int64              // events in any state but dead
	capped, retryingCapped, deadCapped       bool               // counting stopped
	aggregates                         map[aggregate]bool // only of one subscriber
	blocksPublishedAt                        bool               // published_at waits for one of the events

	oldest eventTime // by occurred_at
	// firstPending is the pending or held event with the lowest id that is not sent again.
	firstPending eventTime
	longestDue      eventTime // by the time from which it could have been handled
	nextRetry    eventTime
}

// eventTime is an event with a time; zero: none.
type eventTime struct {
	id int64
	at time.Time
}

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

func (c *eventCounts) add(s *eventState, deliveries []Lack, now time.Time) {
	worst := Published
	anyLive := false
	anyNotOwed := false
	rowCounted := false
	for _, l := range deliveries {
		worst = worseState(worst, l.Standing())
		anyLive = anyLive || l.State != Dead
		anyNotOwed = anyNotOwed || !l.fromOwedRow
		c.longestDue.keepEarlier(s.ID, s.dueAt(l))
		if l.State != Retrying || l.fromEventRow && rowCounted {
			continue
		}
		c.retrying = c.retrying + 1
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
		c.aggregates[aggregate{s.AggregateType, s.AggregateID}] = true
	}
	switch worst {
	case Waiting:
		c.pending++
	case Held:
		c.held++
	default:
		return
	}
	if anyNotOwed && !s.OccurredAt.IsZero() && (c.firstPending.at.IsZero() || s.ID < c.firstPending.id) {
		c.firstPending = eventTime{s.ID, s.OccurredAt}
	}
}

func (c *eventCounts) backlog() Number { return Number{c.undelivered, c.capped} }

// countEvents counts up to so many events of each kind and subscriber, and one.
func (r *roster) countEvents(ctx context.Context, now time.Time, most int64, visit func(*eventState)) (*backlogCounter, error) {
	c := &backlogCounter{roster: r, now: now, most: most, seen: make(map[int64]bool), groups: map[string]*eventCounts{"": {}}, subscribers: make(map[string]*eventCounts), visit: visit}
	for _, m := range r.members {
		c.groups[m.GroupName] = &eventCounts{}
		c.subscribers[m.Name] = &eventCounts{aggregates: make(map[aggregate]bool)}
	}
	for _, count := range []func(context.Context) error{c.countUnmarked, c.countOwed, c.countFailedRows, c.countUnpublished} {
		if err := count(ctx); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *backlogCounter) add(s *eventState) {
	if c.seen[s.ID] {
		return
	}
	c.seen[s.ID] = true
	c.total.add(s, s.outstanding, c.now)
	if len(s.outstanding) == 1 && s.outstanding[0].Subscriber == "" && s.outstanding[0].State == Waiting {
		c.unstamped.add(s, s.outstanding, c.now)
	}
	byGroup := make(map[string][]Lack)
	for i, l := range s.outstanding {
		if l.Subscriber == "" && l.fromEventRow {
			continue
		}
		c.subscribers[l.Subscriber].add(s, s.outstanding[i:i+1], c.now)
		if m := c.member(l.Subscriber); m.Registered {
			byGroup[m.GroupName] = append(byGroup[m.GroupName], l)
		}
	}
	for group, deliveries := range byGroup {
		c.groups[group].add(s, deliveries, c.now)
	}
	for i, l := range s.keptFor {
		c.subscribers[l.Subscriber].add(s, s.keptFor[i:i+1], c.now)
	}
	if c.visit != nil {
		c.visit(s)
	}
}

func (c *backlogCounter) addNew(ctx context.Context, ids []int64) error {
	return c.forEachState(ctx, slices.DeleteFunc(ids, func(id int64) bool { return c.seen[id] }), false, c.add)
}

// countsFor returns the tallies that a subscriber's events count for, its own first.
func (c *backlogCounter) countsFor(m *member) []*eventCounts {
	if !m.Registered {
		return []*eventCounts{c.subscribers[m.Name], &c.total}
	}
	return []*eventCounts{c.subscribers[m.Name], c.groups[m.GroupName], &c.total}
}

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

// countScan goes through the unread events of a cohort. A subscriber leaves at its bound.
func (c *backlogCounter) countScan(ctx context.Context, scan markScan) (err error) {
	unread := map[string]int64{"": 0}
	first := make(map[string]eventTime)
	for rest, looked := allIDs, int64(0); !rest.empty() && len(scan.subscribers) > 0; {
		var ids []int64
		ids, rest, err = c.unmarkedSource(Filter{}, scan)(ctx, rest, min(readBatchSize, c.most+1-slices.Max(slices.Collect(maps.Values(unread)))))
		if err != nil {
			return err
		}
		found := len(ids)
		if scan.state == Unpublished && !slices.ContainsFunc(scan.subscribers, func(name string) bool { return !c.member(name).usesEventRow() }) {
			ids, err = c.withoutDead(ctx, ids)
			if err != nil {
				return err
			}
		}
		now := make(map[string]int64)
		err = c.forEachState(ctx, ids, false, func(s *eventState) {
			c.add(s)
			for _, name := range s.unmarkedBy {
				now[name]++
				if first[name].at.IsZero() {
					first[name] = eventTime{s.ID, s.OccurredAt}
				}
			}
		})
		if err != nil {
			return err
		}
		looked += int64(found)
		scan.subscribers = slices.DeleteFunc(scan.subscribers, func(name string) bool {
			m := c.member(name)
			unread[name] += now[name] + int64(found-len(ids))
			astray := scan.firstID != allIDs.first && looked > 2*c.most // among events from before its time
			if unread[name] <= c.most && !astray {
				return false
			}
			delete(unread, name)
			c.capSubscriber(m, first[name])
			return true
		})
	}
	return nil
}

// capSubscriber notes that a subscriber has more unread events than are counted. If it wants none of those
// that were, the first of them shows how far behind it is.
func (c *backlogCounter) capSubscriber(m *member, first eventTime) {
	for i, counts := range c.countsFor(m) {
		counts.capped = counts.capped || i == 0 || !m.isFormer()
	}
	if counts := c.subscribers[m.Name]; counts.undelivered == 0 {
		counts.longestDue = first
	}
}

// withoutDead leaves out the events whose own row is a dead letter. They can lie all over a large
// table, and their index spares reading a page for each.
func (c *backlogCounter) withoutDead(ctx context.Context, ids []int64) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	dead, _, err := c.rowSource(Filter{}, Dead)(ctx, span{first: slices.Min(ids), last: slices.Max(ids)}, int64(len(ids)))
	slices.Sort(dead)
	return slices.DeleteFunc(ids, func(id int64) bool {
		_, isDead := slices.BinarySearch(dead, id)
		return isDead
	}), err
}

func (c *backlogCounter) countOwed(ctx context.Context) error {
	for _, m := range c.members {
		dead, err := c.q.CountDeadOwed(ctx, eventsdb.CountDeadOwedParams{Subscriber: m.Name, Bound: c.most + 1})
		if err != nil {
			return err
		}
		for _, counts := range c.countsFor(m) {
			counts.dead = counts.dead + dead
			counts.deadCapped = counts.deadCapped || dead > c.most
		}
		if !m.Owed {
			continue
		}
		live, err := c.q.LiveOwed(ctx, eventsdb.LiveOwedParams{Subscriber: m.Name, Bound: c.most + 1})
		if err != nil {
			return err
		}
		later, complete, err := c.idsFromOwed(ctx, []*member{m}, false, c.most)
		if err != nil {
			return err
		}
		if err := c.addNew(ctx, slices.Concat(live, later)); err != nil {
			return err
		}
		capped := int64(len(live)) > c.most
		for _, counts := range c.countsFor(m) {
			counts.capped = counts.capped || capped || !complete
			counts.retryingCapped = counts.retryingCapped || capped && c.subscribers[m.Name].retrying > 0
		}
	}
	return nil
}

// countFailedRows counts the failures in the events' own rows, which are the unnamed group's.
func (c *backlogCounter) countFailedRows(ctx context.Context) error {
	if c.namedGroupOnly {
		return nil
	}
	dead, err := c.q.CountDeadRows(ctx, c.most+1)
	if err != nil {
		return err
	}
	retrying, err := c.q.RowsInRetry(ctx, c.most+1)
	if err != nil {
		return err
	}
	c.total.dead += dead
	c.groups[""].dead += dead
	affected := []*eventCounts{&c.total, c.groups[""]}
	for _, m := range c.membersWhere((*member).usesEventRow) {
		affected = append(affected, c.subscribers[m.Name])
	}
	for _, counts := range affected {
		counts.deadCapped = counts.deadCapped || dead > c.most
		counts.retryingCapped = counts.retryingCapped || int64(len(retrying)) > c.most
	}
	if err := c.attributeDeadRows(ctx, dead); err != nil {
		return err
	}
	return c.addNew(ctx, retrying)
}

// attributeDeadRows counts the dead letters in the events' own rows for the subscribers that have
// not received them.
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
		c.subscribers[count.Name].dead += count.Dead
	}
	return err
}

// countUnpublished adds the events that no subscriber lacks. If failed events fill the bound, it
// also counts from the newest event back.
func (c *backlogCounter) countUnpublished(ctx context.Context) error {
	if c.namedGroupOnly {
		return nil
	}
	for _, descending := range []bool{false, true} {
		ids, rest, err := c.rowSource(Filter{}, Unpublished)(ctx, span{allIDs.first, allIDs.last, descending}, c.most+1)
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
		if c.total.pending+c.total.held > c.most {
			break
		}
	}
	return nil
}
