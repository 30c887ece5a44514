package db_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// An event gets its published_at once every subscriber that wants it has processed it.
func TestStamp(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, hasMarked(mail, earlierEvent), hasMarked(mail, theEvent), hasMarked(mail, laterEvent))
	done := func(name string) string { return subscribes(name) + ";" + hasMarked(name, theEvent) }
	with := func(name, set string) string { return subscribes(name) + ";" + subscriberHas(name, set) }
	for _, c := range []struct {
		name  string
		group string
		given given
		want  bool
	}{
		{"the only subscriber has marked it", "shop", nil, true},
		{"all groups have marked it", "shop", given{done(crm), done(search)}, true},
		{"it is published already", "shop", given{eventHas(theEvent, isPublished)}, false},
		{"nobody has read it", "shop", given{forget(mail), with(crm, otherTypes)}, false},
		{"there are no subscribers", "shop", given{forget(mail)}, false},
		{"a neighbour has marked other events", "shop", given{subscribes(crm), hasMarked(crm, sameBit)}, false},
		{"another group lags", "shop", given{subscribes(search)}, false},
		{"a missing subscriber counts", "shop", given{with(crm, goneMissing)}, false},
		{"the one who lags does not want the type", "shop", given{done(crm), with(search, otherTypes)}, true},
		{"the retry columns do not change that", "shop", given{with(crm, otherTypes), eventHas(theEvent, isDue)}, true},

		{"a subscriber retries it", "shop", given{owes(mail, theEvent, retry)}, false},
		{"it is a subscriber's dead letter", "shop", given{owes(mail, theEvent, deadLetter)}, false},
		{"it waits to be sent again", "shop", given{owes(mail, theEvent, resend)}, false},
		{"its dead letter was discarded", "shop", given{owes(mail, theEvent, deadLetter), owesNothing(mail)}, true},
		{"another event has failed", "shop", given{owes(mail, earlierEvent, retry)}, true},

		{"the previous poller retries it", "shop", given{eventHas(theEvent, "retry_count = 9, next_retry_at = now()")}, true},
		{"the previous poller gave up", "shop", given{pollerRuns, eventHas(theEvent, "retry_count = 10, next_retry_at = now()"), forget(ownPoller)}, false},
		{"it has many failures but no retry", "shop", given{eventHas(theEvent, "retry_count = 10")}, true},

		{"the unnamed group lags", "shop", given{subscribes(legacy)}, false},
		{"the unnamed group waits for a named one", "", given{done(legacy), subscribes(crm)}, false},
		{"the unnamed group waits for its missing subscriber", "", given{done(legacy), with("gone", goneMissing)}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			params := eventsdb.StampParams{GroupName: c.group, FromID: theEvent, ToID: theEvent}
			stamped := must(eventsdb.New(begin(t, d, c.given...)).Stamp(t.Context(), params))(t).Ids
			equal(t, "stamped events", stamped, theEventIf(c.want))
		})
	}

	t.Run("a locked event delays no other", func(t *testing.T) {
		begin(t, d, eventHas(theEvent, "last_error = NULL"))
		tx := begin(t, d)
		params := eventsdb.StampParams{GroupName: "shop", FromID: earlierEvent, ToID: laterEvent, SkipLocked: true}
		must(eventsdb.New(tx).Stamp(t.Context(), params))(t)
		equal(t, "published events", eventsWhere(t, tx, "published_at IS NOT NULL"), []int64{earlierEvent, laterEvent})
	})
}

func theEventIf(condition bool) []int64 {
	if condition {
		return []int64{theEvent}
	}
	return nil
}

// Stamp and NextToStamp agree on which worker may set published_at.
func TestWhoStamps(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, hasMarked(mail, theEvent))
	const shopAudits = "UPDATE events.outbox_group SET stamps = true WHERE name = 'shop'"
	const unnamedAudits = "INSERT INTO events.outbox_group (name, number, stamps) VALUES ('', 0, true)"
	unnamedGroup := subscribes(legacy) + ";" + hasMarked(legacy, theEvent)
	for _, c := range []struct {
		name         string
		given        given
		group        string
		hooked, want bool
	}{
		{name: "any named group", group: "catalogue", want: true},
		{name: "the unnamed group", given: given{unnamedGroup}, want: true},
		{name: "a named group beside the unnamed one", given: given{unnamedGroup}, group: "shop", want: true},
		{name: "no named group beside a row reader", given: given{unnamedGroup, subscriberHas(legacy, readsRows)}, group: "shop"},
		{name: "nor the unnamed group", given: given{unnamedGroup, subscriberHas(legacy, readsRows)}},
		{name: "the unnamed group that audits", given: given{unnamedGroup, unnamedAudits}, hooked: true, want: true},
		{name: "no named group beside it", given: given{unnamedGroup, unnamedAudits}, group: "shop"},
		{name: "not the unnamed group beside one that audits", given: given{unnamedGroup, shopAudits}},
		{name: "the group that audits", given: given{shopAudits}, group: "shop", hooked: true, want: true},
		{name: "not its replica without the hook", given: given{shopAudits}, group: "shop"},
		{name: "no group beside the one that audits", given: given{shopAudits}, group: "catalogue", hooked: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			q := eventsdb.New(begin(t, d, c.given...))
			block := nextToStamp(t, q, eventsdb.NextToStampParams{GroupName: c.group, Hooked: c.hooked, PageSize: 10})
			if got := block != noBlock; got != c.want {
				t.Errorf("NextToStamp finds work = %t, want %t", got, c.want)
			}
			params := eventsdb.StampParams{GroupName: c.group, Hooked: c.hooked, FromID: theEvent, ToID: theEvent}
			equal(t, "stamped events", must(q.Stamp(t.Context(), params))(t).Ids, theEventIf(c.want))
		})
	}
}

func TestNextToStamp(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, hasMarked(mail, sameBit), hasMarked(mail, theEvent))
	for _, c := range []struct {
		name                 string
		given                given
		from, pageSize, want int64
	}{
		{"it begins at the given id", nil, sameBit, 10, 0},
		{"it ignores lower ids", nil, sameBit + 1, 10, 1},
		{"it skips a published event", given{eventHas(sameBit, isPublished)}, 0, 10, 1},
		{"it skips a dead letter", given{eventHas(sameBit, isDead)}, 0, 10, 1},
		{"it skips a waiting retry", given{eventHas(sameBit, "next_retry_at = '2999-01-01'")}, 0, 10, 1},
		{"it trusts a retry time only until it is due", given{eventHas(sameBit, "next_retry_at = '2001-01-01'")}, 0, 10, 0},
		{"it stops after a page of dead letters", given{eventHas(sameBit, isDead)}, 0, 1, 0},
		{"it ends after the last event", nil, laterEvent + 1, 10, noBlock},
	} {
		t.Run(c.name, func(t *testing.T) {
			params := eventsdb.NextToStampParams{GroupName: "shop", FromID: c.from, PageSize: c.pageSize}
			got := nextToStamp(t, eventsdb.New(begin(t, d, c.given...)), params)
			if got != c.want {
				t.Errorf("block = %d, want %d", got, c.want)
			}
		})
	}
}

// TestFinishedBlocksAgreeWithStamp compares the two copies of the rule for a finished event. The
// search must also give the same blocks whatever the size of its pages.
func TestFinishedBlocksAgreeWithStamp(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	const blocks = 12
	var finished, unfinished int
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		oneOf := func(choices ...string) string { return choices[random.IntN(len(choices))] }
		names := []string{mail, search, legacy}
		tx := begin(t, d)
		for _, name := range names {
			exec(t, tx, subscribes(name), subscriberHas(name, oneOf("patterns = '{%}'", "patterns = '{Pl%,Sent}'", "patterns = '{}'", otherTypes)),
				subscriberHas(name, oneOf("missing_since = NULL", "missing_since = NULL", goneMissing)))
		}
		if seed >= 20 { // The query reads a large table of owed rows in another way.
			exec(t, tx, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
				VALUES (1000000, 'order', gen_random_uuid(), 'Paid', '{}')`,
				`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, last_error)
				SELECT 1000000, g, 'order', gen_random_uuid(), false, repeat('x', 1500) FROM generate_series(1, 100) g`,
				"DELETE FROM events.outbox WHERE id = 1000000")
		}
		for _, n := range random.Perm(2 * blocks)[:blocks] {
			id := int64(n/2-2)<<10 + int64(n%2*1023)
			exec(t, tx, fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
				VALUES (%d, 'order', gen_random_uuid(), '%s', '{}')`, id, oneOf("Placed", "Paid", "Sent")),
				eventHas(id, oneOf("retry_count = 0", "retry_count = 0", "retry_count = 10", isPublished, isDue, "retry_count = 10, next_retry_at = now()")))
			for _, name := range names {
				if random.IntN(3) > 0 {
					exec(t, tx, hasMarked(name, id))
				}
			}
			if random.IntN(6) == 0 {
				exec(t, tx, owes(mail, id, oneOf(resend, retry, deadLetter)))
			}
		}

		q := eventsdb.New(tx)
		params := eventsdb.FinishedBlocksParams{PageSize: 1 + random.Int32N(blocks), MostBlocks: 1 + random.Int32N(4)}
		found := finishedBlocks(t, q, params)
		var want []int64
		for block := int64(-2); block < blocks; block++ {
			stamped := must(q.Stamp(t.Context(), eventsdb.StampParams{FromID: block << 10, ToID: block<<10 + 1023}))(t).Ids
			if len(stamped) > 0 {
				want = append(want, block)
			}
		}
		equal(t, fmt.Sprint("finished blocks with the seed ", seed), found, want)
		equal(t, fmt.Sprint("finished blocks after the stamps with the seed ", seed), finishedBlocks(t, q, params), nil)
		finished += len(want)
		unfinished += len(eventsWhere(t, tx, "published_at IS NULL"))
		_ = tx.Rollback(t.Context())
	}
	if finished < 50 || unfinished < 50 {
		t.Errorf("the examples had %d finished blocks and %d unfinished events, want many of both", finished, unfinished)
	}
}

// finishedBlocks reads all pages of the query FinishedBlocks.
func finishedBlocks(t *testing.T, q *eventsdb.Queries, params eventsdb.FinishedBlocksParams) (blocks []int64) {
	t.Helper()
	type page struct {
		Blocks []int64
		After  *int64
	}
	params.FromID = math.MinInt64 + 1
	for {
		news, err := q.FinishedBlocks(t.Context(), params)
		if errors.Is(err, pgx.ErrNoRows) {
			return blocks
		}
		found := decoded[page](t, must(news, err)(t))
		blocks = slices.Compact(append(blocks, found.Blocks...))
		if found.After == nil {
			return blocks
		}
		params.FromID = *found.After + 1
	}
}

// Stamp would take such a dead letter for finished, but only an operator's retry should lead to it.
func TestFinishedBlocksSkipDeadLetters(t *testing.T) {
	t.Parallel()
	tx := begin(t, exampleDatabase(t), hasMarked(mail, sameBit), hasMarked(mail, theEvent), eventHas(sameBit, isDead))
	got := finishedBlocks(t, eventsdb.New(tx), eventsdb.FinishedBlocksParams{PageSize: 1, MostBlocks: 1})
	equal(t, "finished blocks", got, []int64{theEvent >> 10})
}

const noBlock = -1

func nextToStamp(t *testing.T, q *eventsdb.Queries, params eventsdb.NextToStampParams) int64 {
	t.Helper()
	block, err := q.NextToStamp(t.Context(), params)
	if errors.Is(err, pgx.ErrNoRows) {
		return noBlock
	}
	return must(block, err)(t)
}
