package states

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// sum is a row of the query CountDeliveries. It has a Failure, a LongReplay, or else Counts.
type sum struct {
	Scope int // an index into the result of [Counter.scopes]
	Counts
	Events, Failed int64  // the undelivered events, and those of them that are neither pending nor held
	LowestID       *int64 // of the undelivered events that the subscriber has not marked

	Failure *Failure
	Mask    string // the failure's subscribers

	LongReplay *string // a subscriber whose replay exceeds the limit
}

// totalScope is the index of the scope of all subscribers.
const totalScope = 0

// scope is a set of subscribers that has counts.
type scope struct {
	counts *Counts
	mask   string
	own    bool // They are the counts of a single subscriber.
}

// scopes lists the total, the unstamped events, the groups and the subscribers.
func (c *Counter) scopes() []scope {
	nameless := c.mask(func(m *Member) bool { return m.Name == "" })
	scopes := []scope{
		totalScope: {counts: &c.Total, mask: strings.Repeat("1", 1+len(c.Members))},
		{counts: &c.Unstamped, mask: "1" + nameless[1:]},
	}
	for _, group := range slices.Sorted(maps.Keys(c.PerGroup)) {
		inGroup := func(m *Member) bool { return m.Registered && m.GroupName == group }
		scopes = append(scopes, scope{counts: c.PerGroup[group], mask: c.mask(inGroup)})
	}
	for _, subscriber := range c.Members {
		only := func(m *Member) bool { return m == subscriber }
		scopes = append(scopes, scope{counts: c.PerSubscriber[subscriber.Name], mask: c.mask(only), own: true})
	}
	return scopes
}

// mask returns a set of members as a bit string. Its first bit stands for the event as a whole.
func (r *Roster) mask(includes func(*Member) bool) string {
	bits := slices.Repeat([]byte{'0'}, 1+len(r.Members))
	for i, m := range r.Members {
		if includes(m) {
			bits[1+i] = '1'
		}
	}
	return string(bits)
}

// subscribersIn returns the names in a mask, except for the empty one.
func (r *Roster) subscribersIn(mask string) (names []string) {
	for i, m := range r.Members {
		if mask[1+i] == '1' && m.Name != "" {
			names = append(names, m.Name)
		}
	}
	return names
}

// sumUp counts the selected events, and those of retries and replays. If failed events use up the
// limit of the oldest unpublished ones, it counts again together with the newest.
func (c *Counter) sumUp(ctx context.Context) (err error) {
	var sums []sum
	// Beside very many retries, a first count would be slow and in vain.
	if !c.Unstamped.Capped || len(c.selection.owingMore) == 0 {
		sums, err = c.readSums(ctx)
	}
	if err != nil {
		return err
	}
	exceedsLimit := func(s sum) bool { return s.Scope == totalScope && s.Events-s.Failed > c.limit }
	if c.Unstamped.Capped && !slices.ContainsFunc(sums, exceedsLimit) {
		if err := c.selectNewestUnpublished(ctx); err != nil {
			return err
		}
		sums, err = c.readSums(ctx)
	}
	c.applySums(sums)
	// Without row readers, the subscribers' own scans have found every delivery. So dead letters
	// that fill the scan of unpublished events are no sign of a backlog.
	if c.Unstamped.Capped && (!c.Mirrored || c.Unstamped.Undelivered > 0) {
		c.Total.Capped = true
	}
	return err
}

func (c *Counter) readSums(ctx context.Context) ([]sum, error) {
	owing := namesOf(c.MembersWhere(func(m *Member) bool { return m.Owed }))
	spans := len(c.selection.all) + len(c.selection.unpublished) + len(c.selection.live)
	if spans == 0 && len(owing) == 0 && !c.hasRowInRetry {
		return nil, nil
	}

	p := eventsdb.CountDeliveriesParams{
		Now:            pgtype.Timestamptz{Time: c.now, Valid: true},
		Bound:          c.limit + 1,
		Detailed:       c.purpose == ForStatus,
		ErrorLength:    ErrorLength,
		Ids:            multirange(c.selection.all),
		UnpublishedIds: multirange(c.selection.unpublished),
		LiveIds:        multirange(c.selection.live),
		CountsRows:     !c.namedGroupOnly,
		Mirrored:       c.Mirrored,
		RowInRetry:     c.hasRowInRetry,
		AnyOwed:        len(owing) > 0 || c.Total.Dead > 0,
		Members:        namesOf(c.Members),
		Owing:          owing,
		Blocking:       owing,
		Replaying:      namesOf(c.MembersWhere(func(m *Member) bool { return m.Onward })),
		Whole:          "1" + strings.Repeat("0", len(c.Members)),
		Nobody:         strings.Repeat("0", 1+len(c.Members)),
		UsesRow:        c.mask((*Member).usesEventRow),
	}
	if c.purpose == ForMetrics {
		p.Blocking = p.Replaying
	}
	for _, m := range c.Members {
		since := m.Since
		since.Valid = m.Registered
		p.Sinces = append(p.Sinces, since)
	}
	for _, s := range c.scopes() {
		p.Scopes = append(p.Scopes, s.mask)
		p.Own = append(p.Own, s.own)
	}

	rows, err := c.Queries.CountDeliveries(ctx, p)
	sums := make([]sum, len(rows))
	for i, row := range rows {
		if err := json.Unmarshal(row, &sums[i]); err != nil {
			return nil, fmt.Errorf("decode the counts: %w", err)
		}
	}
	return sums, err
}

// applySums completes the counts, which so far have only the dead letters and the limits.
func (c *Counter) applySums(sums []sum) {
	scopes := c.scopes()
	lowestID := make(map[*Counts]*int64)
	for _, s := range sums {
		switch {
		case s.Failure != nil:
			s.Failure.Subscribers = c.subscribersIn(s.Mask)
			c.Failures = append(c.Failures, *s.Failure)
		case s.LongReplay != nil:
			for _, counts := range c.countsFor(c.Member(*s.LongReplay)) {
				counts.Capped = true
			}
		default:
			counts := scopes[s.Scope].counts
			s.Undelivered = s.Events
			s.Pending = s.Events - s.Failed - s.Held
			s.Dead = counts.Dead
			s.Capped = counts.Capped
			s.RetryingCapped = counts.RetryingCapped
			s.DeadCapped = counts.DeadCapped
			*counts = s.Counts
			lowestID[counts] = s.LowestID
		}
	}

	for _, m := range c.selection.owingMore {
		for _, counts := range c.countsFor(m) {
			counts.RetryingCapped = counts.RetryingCapped || c.PerSubscriber[m.Name].Retrying > 0
		}
	}
	// If a subscriber wants none of the events of its scan, its lag begins at the first of them.
	for _, p := range c.selection.lagging {
		counts := c.PerSubscriber[p.Name]
		wantsNone := lowestID[counts] == nil || *lowestID[counts] > p.reached
		if wantsNone && c.purpose == ForStatus {
			counts.LongestDue.KeepEarlier(p.first.ID, p.first.At)
		}
	}
}

// UnmarshalJSON reads a moment of the query CountDeliveries: a Unix time with six decimals, and an
// event id.
func (e *EventTime) UnmarshalJSON(text []byte) error {
	var moment [2]json.Number
	err := json.Unmarshal(text, &moment)
	if err != nil {
		return err
	}
	// The last 30 years of PostgreSQL's range overflow, and then become the largest time.
	micros, _ := strconv.ParseInt(strings.Replace(moment[0].String(), ".", "", 1), 10, 64)
	e.At = time.UnixMicro(micros).UTC()
	e.ID, err = moment[1].Int64()
	return err
}
