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

// survey counts the events that subscribers lack. Each subscriber has a bound of its own, so one
// that is far behind hides nothing about the others.
type survey struct {
	*roster
	at   time.Time
	most int64
	seen map[int64]bool

	total               tally
	groups, subscribers map[string]*tally
	// unstamped has the unpublished events that no subscriber lacks.
	unstamped tally
	// visit, if set, sees each event once.
	visit func(*standing)
}

// tally counts events for some subscribers. An event is pending or held by its worst state among
// them. A failure counts for each subscriber that has it.
type tally struct {
	pending, held, retrying, due, dead int64
	lacked                             int64              // events in any state but dead
	more, moreRetrying, moreDead       bool               // counting stopped
	aggregates                         map[aggregate]bool // only of one subscriber
	unpublished                        bool               // published_at waits for one of the events

	oldest dated // by occurred_at
	// firstPending is the pending or held event with the lowest id that is not sent again.
	firstPending dated
	overdue      dated // by the time from which it could have been handled
	nextRetry    dated
}

// dated is an event with a time; zero: none.
type dated struct {
	id int64
	at time.Time
}

func (d *dated) keepEarlier(id int64, at time.Time) {
	if !at.IsZero() && (d.at.IsZero() || at.Before(d.at) || at.Equal(d.at) && id < d.id) {
		*d = dated{id, at}
	}
}

func (d dated) age(now time.Time) time.Duration {
	if d.at.IsZero() {
		return 0
	}
	return max(0, now.Sub(d.at))
}

func (d dated) timeOrNil() *time.Time {
	if d.at.IsZero() {
		return nil
	}
	return &d.at
}

func (t *tally) add(s *standing, lacks []Lack, now time.Time) {
	worst := Published
	live := false
	fresh := false
	rowCounted := false
	for _, l := range lacks {
		worst = worse(worst, l.Standing())
		live = live || l.State != Dead
		fresh = fresh || !l.owed
		t.overdue.keepEarlier(s.ID, s.dueAt(l))
		if l.State != Retrying || l.inRow && rowCounted {
			continue
		}
		t.retrying = t.retrying + 1
		rowCounted = rowCounted || l.inRow
		if l.NextRetryAt == nil || !l.NextRetryAt.After(now) {
			t.due++
		}
		if l.NextRetryAt != nil {
			t.nextRetry.keepEarlier(s.ID, *l.NextRetryAt)
		}
	}
	if !live {
		return
	}
	t.lacked++
	t.unpublished = t.unpublished || fresh && s.PublishedAt == nil
	t.oldest.keepEarlier(s.ID, s.OccurredAt)
	if t.aggregates != nil {
		t.aggregates[aggregate{s.AggregateType, s.AggregateID}] = true
	}
	switch worst {
	case Waiting:
		t.pending++
	case Held:
		t.held++
	default:
		return
	}
	if fresh && !s.OccurredAt.IsZero() && (t.firstPending.at.IsZero() || s.ID < t.firstPending.id) {
		t.firstPending = dated{s.ID, s.OccurredAt}
	}
}

func (t *tally) lacks() Number { return Number{t.lacked, t.more} }

// survey counts up to so many events of each kind and subscriber, and one.
func (r *roster) survey(ctx context.Context, now time.Time, most int64, visit func(*standing)) (*survey, error) {
	v := &survey{roster: r, at: now, most: most, seen: make(map[int64]bool), groups: map[string]*tally{"": {}}, subscribers: make(map[string]*tally), visit: visit}
	for _, m := range r.members {
		v.groups[m.GroupName] = &tally{}
		v.subscribers[m.Name] = &tally{aggregates: make(map[aggregate]bool)}
	}
	for _, count := range []func(context.Context) error{v.countUnread, v.countOwed, v.countFailedRows, v.countUnpublished} {
		if err := count(ctx); err != nil {
			return nil, err
		}
	}
	return v, nil
}

func (v *survey) add(s *standing) {
	if v.seen[s.ID] {
		return
	}
	v.seen[s.ID] = true
	v.total.add(s, s.lacks, v.at)
	if len(s.lacks) == 1 && s.lacks[0].Subscriber == "" && s.lacks[0].State == Waiting {
		v.unstamped.add(s, s.lacks, v.at)
	}
	byGroup := make(map[string][]Lack)
	for i, l := range s.lacks {
		if l.Subscriber == "" && l.inRow {
			continue
		}
		v.subscribers[l.Subscriber].add(s, s.lacks[i:i+1], v.at)
		if m := v.member(l.Subscriber); m.Registered {
			byGroup[m.GroupName] = append(byGroup[m.GroupName], l)
		}
	}
	for group, lacks := range byGroup {
		v.groups[group].add(s, lacks, v.at)
	}
	for i, l := range s.kept {
		v.subscribers[l.Subscriber].add(s, s.kept[i:i+1], v.at)
	}
	if v.visit != nil {
		v.visit(s)
	}
}

func (v *survey) addNew(ctx context.Context, ids []int64) error {
	return v.each(ctx, slices.DeleteFunc(ids, func(id int64) bool { return v.seen[id] }), false, v.add)
}

// tallies returns the tallies that a subscriber's events count for, its own first.
func (v *survey) tallies(m *member) []*tally {
	if !m.Registered {
		return []*tally{v.subscribers[m.Name], &v.total}
	}
	return []*tally{v.subscribers[m.Name], v.groups[m.GroupName], &v.total}
}

func (v *survey) countUnread(ctx context.Context) error {
	cohorts, err := v.cohorts(ctx, v.members)
	if err != nil {
		return err
	}
	for _, c := range cohorts {
		if err := v.countCohort(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// countCohort goes through the unread events of a cohort. A subscriber leaves at its bound.
func (v *survey) countCohort(ctx context.Context, c cohort) (err error) {
	unread := map[string]int64{"": 0}
	first := make(map[string]dated)
	for rest, looked := everywhere, int64(0); !rest.empty() && len(c.names) > 0; {
		var ids []int64
		ids, rest, err = v.unread(Filter{}, c)(ctx, rest, min(readAtOnce, v.most+1-slices.Max(slices.Collect(maps.Values(unread)))))
		if err != nil {
			return err
		}
		found := len(ids)
		if c.state == Unpublished && !slices.ContainsFunc(c.names, func(name string) bool { return !v.member(name).obeysRow() }) {
			ids, err = v.withoutDead(ctx, ids)
			if err != nil {
				return err
			}
		}
		now := make(map[string]int64)
		err = v.each(ctx, ids, false, func(s *standing) {
			v.add(s)
			for _, name := range s.unread {
				now[name]++
				if first[name].at.IsZero() {
					first[name] = dated{s.ID, s.OccurredAt}
				}
			}
		})
		if err != nil {
			return err
		}
		looked += int64(found)
		c.names = slices.DeleteFunc(c.names, func(name string) bool {
			m := v.member(name)
			unread[name] += now[name] + int64(found-len(ids))
			astray := c.first != everywhere.first && looked > 2*v.most // among events from before its time
			if unread[name] <= v.most && !astray {
				return false
			}
			delete(unread, name)
			v.stop(m, first[name])
			return true
		})
	}
	return nil
}

// stop notes that a subscriber has more unread events than are counted. If it wants none of those
// that were, the first of them shows how far behind it is.
func (v *survey) stop(m *member, first dated) {
	for i, t := range v.tallies(m) {
		t.more = t.more || i == 0 || !m.former()
	}
	if t := v.subscribers[m.Name]; t.lacked == 0 {
		t.overdue = first
	}
}

// withoutDead leaves out the events whose own row is a dead letter. They can lie all over a large
// table, and their index spares reading a page for each.
func (v *survey) withoutDead(ctx context.Context, ids []int64) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	dead, _, err := v.rows(Filter{}, Dead)(ctx, span{first: slices.Min(ids), last: slices.Max(ids)}, int64(len(ids)))
	slices.Sort(dead)
	return slices.DeleteFunc(ids, func(id int64) bool {
		_, is := slices.BinarySearch(dead, id)
		return is
	}), err
}

func (v *survey) countOwed(ctx context.Context) error {
	for _, m := range v.members {
		dead, err := v.q.CountDeadOwed(ctx, eventsdb.CountDeadOwedParams{Subscriber: m.Name, Bound: v.most + 1})
		if err != nil {
			return err
		}
		for _, t := range v.tallies(m) {
			t.dead = t.dead + dead
			t.moreDead = t.moreDead || dead > v.most
		}
		if !m.Owed {
			continue
		}
		live, err := v.q.LiveOwed(ctx, eventsdb.LiveOwedParams{Subscriber: m.Name, Bound: v.most + 1})
		if err != nil {
			return err
		}
		later, whole, err := v.followers(ctx, []*member{m}, false, v.most)
		if err != nil {
			return err
		}
		if err := v.addNew(ctx, slices.Concat(live, later)); err != nil {
			return err
		}
		more := int64(len(live)) > v.most
		for _, t := range v.tallies(m) {
			t.more = t.more || more || !whole
			t.moreRetrying = t.moreRetrying || more && v.subscribers[m.Name].retrying > 0
		}
	}
	return nil
}

// countFailedRows counts the failures in the events' own rows, which are the unnamed group's.
func (v *survey) countFailedRows(ctx context.Context) error {
	if v.named {
		return nil
	}
	dead, err := v.q.CountDeadRows(ctx, v.most+1)
	if err != nil {
		return err
	}
	retrying, err := v.q.RowsInRetry(ctx, v.most+1)
	if err != nil {
		return err
	}
	v.total.dead += dead
	v.groups[""].dead += dead
	tallies := []*tally{&v.total, v.groups[""]}
	for _, m := range v.where((*member).obeysRow) {
		tallies = append(tallies, v.subscribers[m.Name])
	}
	for _, t := range tallies {
		t.moreDead = t.moreDead || dead > v.most
		t.moreRetrying = t.moreRetrying || int64(len(retrying)) > v.most
	}
	if err := v.attributeDeadRows(ctx, dead); err != nil {
		return err
	}
	return v.addNew(ctx, retrying)
}

// attributeDeadRows counts the dead letters in the events' own rows for the subscribers that have
// not received them.
func (v *survey) attributeDeadRows(ctx context.Context, deadRows int64) error {
	if deadRows == 0 {
		return nil
	}
	params := eventsdb.CountDeadRowsBySubscriberParams{DeadRows: deadRows}
	for _, m := range v.where((*member).obeysRow) {
		params.Subscribers = append(params.Subscribers, m.Name)
	}
	counts, err := v.q.CountDeadRowsBySubscriber(ctx, params)
	for _, count := range counts {
		v.subscribers[count.Name].dead += count.Dead
	}
	return err
}

// countUnpublished adds the events that no subscriber lacks. If failed events fill the bound, it
// also counts from the newest event back.
func (v *survey) countUnpublished(ctx context.Context) error {
	if v.named {
		return nil
	}
	for _, newest := range []bool{false, true} {
		ids, rest, err := v.rows(Filter{}, Unpublished)(ctx, span{everywhere.first, everywhere.last, newest}, v.most+1)
		if err != nil {
			return err
		}
		ids, err = v.withoutDead(ctx, ids)
		if err != nil {
			return err
		}
		if err := v.addNew(ctx, ids); err != nil || rest.empty() {
			return err
		}
		v.total.more = true
		v.unstamped.more = true
		if v.total.pending+v.total.held > v.most {
			break
		}
	}
	return nil
}
