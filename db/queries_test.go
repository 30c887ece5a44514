package db_test

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// The states of an event or an owed row, as SET clauses for add and addOwed.
const (
	isPending   = ""
	isDue       = "retry_count = 1, next_retry_at = now() - interval '1 second'"
	isWaiting   = "retry_count = 1, next_retry_at = now() + interval '1 hour'"
	isDead      = "retry_count = 10, next_retry_at = 'infinity'"
	isPublished = "published_at = now()"
)

// add publishes an event of an aggregate and puts it into a state.
func add(t *testing.T, db eventsdb.DBTX, aggregate byte, state string) (id int64) {
	t.Helper()
	return addPayload(t, db, aggregate, state, "{}")
}

// addOwed publishes an event of an aggregate, for which mail has an owed row in the given state.
func addOwed(t *testing.T, db eventsdb.DBTX, aggregate byte, state string) (id int64) {
	t.Helper()
	id = add(t, db, aggregate, isPending)
	exec(t, db, hasMarked(mail, id), owes(mail, id, state))
	return id
}

var allTypes = []string{"%"}

func addPayload(t *testing.T, db eventsdb.DBTX, aggregate byte, state, payload string) (id int64) {
	t.Helper()
	id = value[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', $1, 'Placed', $2::text::jsonb) RETURNING id`, uuid.UUID{aggregate}, payload)
	if state != isPending {
		exec(t, db, fmt.Sprintf("UPDATE events.outbox SET %s WHERE id = %d", state, id))
	}
	return id
}

// fetchPage runs FetchPage with generous limits. It returns the ids in the gaps and the new rows.
func fetchPage(t *testing.T, db eventsdb.DBTX, change func(*eventsdb.FetchPageParams)) (below []int64, rows []eventsdb.FetchPageRow) {
	t.Helper()
	params := eventsdb.FetchPageParams{RowBytes: 1 << 20, PageSize: 1000, Readers: 1, Blockable: []string{mail}, Patterns: allTypes, SpansFrom: []int64{1}, SpansTo: []int64{math.MaxInt64}}
	if change != nil {
		change(&params)
	}
	found, err := eventsdb.New(db).FetchPage(t.Context(), params)
	if err != nil {
		t.Fatal(err)
	}
	for i, f := range found {
		if first := i == 0; first != (f.Below != nil) || !first && f.ID < params.SpansFrom[0] {
			t.Fatalf("row %d is out of place: %+v", f.ID, found)
		}
	}
	return found[0].Below, found[1:]
}

// pageIDs returns the ids of new rows.
func pageIDs(rows []eventsdb.FetchPageRow) (ids []int64) {
	for _, r := range rows {
		ids = append(ids, r.ID)
	}
	return ids
}

func equal[T comparable](t *testing.T, what string, got, want []T) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

func TestFetchPageParts(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)

	below, rows := fetchPage(t, d.Pool, nil)
	if len(below)+len(rows) > 0 {
		t.Errorf("an empty table: below %v, rows %v", below, rows)
	}

	late, err := d.Pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = late.Rollback(context.Background()) }()
	add(t, late, 1, isPending)                                // 1, not committed
	add(t, d.Pool, 2, isPending)                              // 2
	add(t, d.Pool, 3, isPublished)                            // 3
	add(t, d.Pool, 4, isPending)                              // 4
	exec(t, d.Pool, "SELECT nextval('events.outbox_id_seq')") // 5, never used
	below, rows = fetchPage(t, d.Pool, nil)
	equal(t, "below, before the late commit", below, nil)
	equal(t, "new, before the late commit", pageIDs(rows), []int64{2, 3, 4})

	if err := late.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	add(t, d.Pool, 6, isPending) // 6
	below, rows = fetchPage(t, d.Pool, func(p *eventsdb.FetchPageParams) {
		p.GapsFrom = []int64{1, 5}
		p.GapsTo = []int64{1, 5}
		p.SpansFrom[0] = 5 + 1
	})
	equal(t, "below, in two gaps", below, []int64{1})
	equal(t, "new, from cursor 5", pageIDs(rows), []int64{6})
	below, _ = fetchPage(t, d.Pool, func(p *eventsdb.FetchPageParams) {
		p.GapsFrom = []int64{2}
		p.GapsTo = []int64{4}
		p.SpansFrom[0] = 4 + 1
	})
	equal(t, "below, in one that is wide", below, []int64{2, 3, 4})
	_, rows = fetchPage(t, d.Pool, func(p *eventsdb.FetchPageParams) { p.PageSize = 2 })
	equal(t, "new, in a page of 2", pageIDs(rows), []int64{1, 2})
}

// TestFetchPageSnapshot commits pairs of rows, one below the cursor and one above. A fetch must see
// both rows of a pair or neither.
func TestFetchPageSnapshot(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	const (
		cursor = 1000
		pairs  = 300
	)
	writer := d.Connect(t)
	written := make(chan error, 1)
	var writing sync.WaitGroup
	defer writing.Wait() // The reader can see the last commit while the writer still uses its connection.
	writing.Go(func() {
		for i := range pairs {
			_, err := writer.Exec(t.Context(), `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
				SELECT id, 'order', gen_random_uuid(), 'Placed', '{}' FROM unnest(ARRAY[$1::bigint, $2]) id`, i+1, cursor+i+1)
			if err != nil {
				written <- err
				return
			}
		}
		written <- nil
	})
	reader := d.Connect(t)
	for seen := 0; seen < pairs; {
		below, rows := fetchPage(t, reader, func(p *eventsdb.FetchPageParams) {
			p.GapsFrom = []int64{1}
			p.GapsTo = []int64{cursor}
			p.SpansFrom[0] = cursor + 1
		})
		if len(below) != len(rows) {
			t.Fatalf("%d rows below the cursor and %d above", len(below), len(rows))
		}
		seen = len(rows)
		select {
		case err := <-written:
			if err != nil {
				t.Fatal(err)
			}
		default:
		}
	}
}

func TestFetchPageBlocking(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	q := eventsdb.New(d.Pool)
	exec(t, d.Pool, subscribes(mail))
	cases := []struct {
		what    string
		id      int64
		blocked bool
	}{
		{"a pending event", add(t, d.Pool, 1, isPending), false},
		{"a second one of its aggregate", add(t, d.Pool, 1, isPending), false},
		{"an event whose retry is due", addOwed(t, d.Pool, 2, isDue), true},
		{"a pending event behind it", add(t, d.Pool, 2, isPending), true},
		{"an event that waits for its retry", addOwed(t, d.Pool, 3, isWaiting), true},
		{"a pending event behind it", add(t, d.Pool, 3, isPending), true},
		{"a dead letter", addOwed(t, d.Pool, 4, isDead), false},
		{"a pending event behind it", add(t, d.Pool, 4, isPending), false},
		{"an event due since for ever", addOwed(t, d.Pool, 5, "next_retry_at = '-infinity'"), true},
		{"a pending event behind it", add(t, d.Pool, 5, isPending), true},
		{"a pending event before a failed one", add(t, d.Pool, 6, isPending), false},
		{"a failed event behind a pending one", addOwed(t, d.Pool, 6, isWaiting), true},
		{"an event of another type of aggregate, with the id of a blocked one", add(t, d.Pool, 2, "aggregate_type = 'invoice'"), false},
		{"an event whose row shows another subscriber's retry", add(t, d.Pool, 7, isWaiting), false},
		{"a published event behind it", add(t, d.Pool, 7, isPublished), false},
	}
	all := ids(1, len(cases))
	_, rows := fetchPage(t, d.Pool, nil)
	_, unblocked := fetchPage(t, d.Pool, func(p *eventsdb.FetchPageParams) { p.Blockable = nil })
	_, foreign := fetchPage(t, d.Pool, func(p *eventsdb.FetchPageParams) { p.Others = -1 })
	byID := must(q.FetchByID(t.Context(), eventsdb.FetchByIDParams{
		Ids: all, Subscribers: []string{mail}, Patterns: allTypes, MaxBytes: 1 << 20, HoldBack: true,
	}))(t)
	fresh := must(q.FetchNew(t.Context(), eventsdb.FetchNewParams{Patterns: allTypes, RowBytes: 1 << 20, PageSize: 1000}))(t)
	for _, n := range []int{len(rows), len(unblocked), len(foreign), len(byID), len(fresh)} {
		expect.MustEqual(t, "fetched rows", n, len(cases))
	}
	const (
		pending  = 0
		excluded = 4
	)
	for i, c := range cases {
		if r := rows[i]; r.ID != c.id || r.State != pending || (r.Blocked != nil) != c.blocked || (r.Payload == nil) != c.blocked {
			t.Errorf("%s: FetchPage returns %+v, want blocked = %t, and a payload otherwise", c.what, r, c.blocked)
		}
		if r := unblocked[i]; r.State != pending || r.Blocked != nil || r.Payload == nil {
			t.Errorf("%s, without blocking: FetchPage returns %+v, want it pending with its payload", c.what, r)
		}
		if r := foreign[i]; r.State != excluded || r.Blocked != nil || r.Payload != nil {
			t.Errorf("%s, in another partition: FetchPage returns %+v, want it excluded", c.what, r)
		}
		if r := fresh[i]; r.ID != c.id || r.State != pending || r.Payload == nil {
			t.Errorf("%s: FetchNew returns %+v, want it pending with its payload", c.what, r)
		}
		if r := byID[i]; r.ID != c.id || !slices.Equal(r.Blocked, rows[i].Blocked) || r.Payload == nil {
			t.Errorf("%s: FetchByID returns %+v, FetchPage %+v", c.what, r, rows[i])
		}
	}
}

func TestFetchPageBytes(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	small := addPayload(t, d.Pool, 1, isPending, `{"data": "0123456789"}`)
	large := addPayload(t, d.Pool, 1, isPending, `{"data": "0123456789a"}`)
	again := addPayload(t, d.Pool, 1, isPending, `{"data": "0123456789"}`)
	zipped := value[int64](t, d.Pool, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', gen_random_uuid(), 'Placed', jsonb_build_object('data', repeat('compressible', 100000))) RETURNING id`)
	size := value[int64](t, d.Pool, "SELECT pg_column_size(payload) FROM events.outbox WHERE id = $1", small)
	for _, c := range []struct {
		name     string
		rowBytes int64
		with     []int64
	}{
		{"a row of exactly RowBytes has its payload, a larger one has not", size, []int64{small, again}},
		{"one byte more", size + 1, []int64{small, large, again}},
		{"a large payload counts as it is stored", 50_000, []int64{small, large, again, zipped}},
		{"none", size - 1, nil},
	} {
		_, rows := fetchPage(t, d.Pool, func(p *eventsdb.FetchPageParams) { p.RowBytes = c.rowBytes })
		equal(t, c.name+": rows", pageIDs(rows), []int64{small, large, again, zipped})
		var with []int64
		for _, r := range rows {
			if r.Payload != nil {
				with = append(with, r.ID)
			}
		}
		equal(t, c.name, with, c.with)
		with = nil
		for _, r := range must(eventsdb.New(d.Pool).FetchNew(t.Context(), eventsdb.FetchNewParams{Patterns: allTypes, RowBytes: c.rowBytes, PageSize: 1000}))(t) {
			if r.Payload != nil {
				with = append(with, r.ID)
			}
		}
		equal(t, c.name+", FetchNew", with, c.with)
	}
}

func TestFetchByIDBytes(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	var ids []int64
	for range 5 {
		ids = append(ids, addPayload(t, d.Pool, 1, isPending, `{"data": "0123456789"}`))
	}
	size := value[int64](t, d.Pool, "SELECT max(pg_column_size(payload)) FROM events.outbox")
	for _, c := range []struct {
		name     string
		maxBytes int64
		payloads int
	}{
		{"one event always fits", 1, 1},
		{"the last may go over", size + 1, 2},
		{"what fits exactly is the last", 2 * size, 2},
		{"all", 4*size + 1, 5},
	} {
		rows := must(eventsdb.New(d.Pool).FetchByID(t.Context(), eventsdb.FetchByIDParams{Ids: ids, Patterns: allTypes, MaxBytes: c.maxBytes}))(t)
		if len(rows) != len(ids) {
			t.Fatalf("%s: %d rows, want %d", c.name, len(rows), len(ids))
		}
		for i, r := range rows {
			if (r.Payload != nil) != (i < c.payloads) {
				t.Errorf("%s: event %d: payload %q; want %d with one", c.name, i, r.Payload, c.payloads)
			}
		}
	}
}

// An event with an extreme timestamp must not fail the fetch of the other events in its page.
func TestStrangeTimes(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	queries := eventsdb.New(d.Pool)
	times := []string{"infinity", "-infinity", "4713-01-01 BC", "294276-12-31"}
	for i, at := range times {
		add(t, d.Pool, byte(i), "occurred_at = '"+at+"'")
	}
	add(t, d.Pool, 9, isPending)

	_, rows := fetchPage(t, d.Pool, nil)
	if len(rows) != len(times)+1 || rows[0].OccurredAt.InfinityModifier != pgtype.Infinity || rows[1].OccurredAt.InfinityModifier != pgtype.NegativeInfinity {
		t.Errorf("page: %+v", rows)
	}
	reloaded, err := queries.ReloadLanes(t.Context(), eventsdb.ReloadLanesParams{
		MaxBytes: 1 << 20, PerLane: 10, AggregateTypes: []string{"order"}, AggregateIds: []uuid.UUID{{0}}, FromIds: []int64{1},
	})
	if err != nil || len(reloaded) != 1 || reloaded[0].OccurredAt.InfinityModifier != pgtype.Infinity {
		t.Errorf("reload: %+v, %v", reloaded, err)
	}
}

func TestReloadLanes(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	queries := eventsdb.New(d.Pool)
	one := uuid.UUID{1}
	two := uuid.UUID{2}
	three := uuid.UUID{3}
	exec(t, d.Pool, subscribes(mail), subscriberHas(mail, "since = '2020-01-01'"))
	addOwed(t, d.Pool, 1, isDead)
	delivered := add(t, d.Pool, 1, isPending)
	due := addOwed(t, d.Pool, 1, isDue)
	behind := add(t, d.Pool, 1, isPending)
	waiting := addOwed(t, d.Pool, 2, isWaiting)
	held := add(t, d.Pool, 2, isPending)
	exec(t, d.Pool, hasMarked(mail, delivered), owes(crm, delivered, replay), owes(search, delivered, deadLetter))
	reload := func(t *testing.T, change func(*eventsdb.ReloadLanesParams)) []eventsdb.ReloadLanesRow {
		t.Helper()
		params := eventsdb.ReloadLanesParams{
			Subscriber: mail, Patterns: allTypes, HoldBack: true, MaxBytes: 1 << 20, PerLane: 10,
			AggregateTypes: []string{"order", "order", "order", "invoice"},
			AggregateIds:   []uuid.UUID{two, one, three, one},
			FromIds:        []int64{1, 1, 1, 1},
		}
		if change != nil {
			change(&params)
		}
		return must(queries.ReloadLanes(t.Context(), params))(t)
	}
	ids := func(rows []eventsdb.ReloadLanesRow) (ids []int64) {
		for _, r := range rows {
			ids = append(ids, r.ID)
		}
		return ids
	}

	t.Run("returns the undelivered events, lane by lane and in id order", func(t *testing.T) {
		rows := reload(t, func(p *eventsdb.ReloadLanesParams) { p.HoldBack = false })
		equal(t, "ids", ids(rows), []int64{waiting, held, due, behind})
		var lanes, states []int32
		for _, r := range rows {
			lanes = append(lanes, r.Lane)
			states = append(states, r.State)
		}
		equal(t, "lanes", lanes, []int32{1, 1, 2, 2})
		equal(t, "states", states, []int32{2, 0, 1, 0})
	})

	t.Run("ends a lane with its first blocker", func(t *testing.T) {
		equal(t, "ids", ids(reload(t, nil)), []int64{waiting, due})
	})

	t.Run("leaves out the payload of what cannot be handled now", func(t *testing.T) {
		for _, r := range reload(t, nil) {
			if handled := r.State == 0 || r.State == 1; (r.Payload != nil) != handled {
				t.Errorf("event %d in state %d: payload %q", r.ID, r.State, r.Payload)
			}
		}
	})

	t.Run("says whether an event before the first one blocks the lane", func(t *testing.T) {
		for _, c := range []struct {
			name     string
			one, two int64 // the first id to read in each lane
			want     []bool
			holdBack bool
		}{
			{"from the start", 1, 1, []bool{false, false}, true},
			{"behind a dead letter", due, waiting, []bool{false, false}, true},
			{"behind a due and behind a waiting event", behind, held, []bool{true, true}, true},
			{"the same without blocking", behind, held, []bool{false, false}, false},
		} {
			var blocked []bool
			from := []int64{c.two, c.one, 1, 1}
			rows := reload(t, func(p *eventsdb.ReloadLanesParams) {
				p.FromIds = from
				p.HoldBack = c.holdBack
			})
			for _, r := range rows {
				blocked = append(blocked, r.Blocker < from[r.Lane-1])
			}
			equal(t, c.name, blocked, c.want)
		}
	})

	t.Run("scans 100 delivered rows and reports where to resume", func(t *testing.T) {
		const last = math.MaxInt64
		for name, c := range map[string]struct {
			first int64 // the id of the first delivered row
			want  []int64
		}{
			"after the rows that it has scanned":           {first: 1000, want: []int64{1000 + 110}},
			"among the last ids there are":                 {first: last - 109, want: []int64{last}},
			"not where the rows of the aggregate end here": {first: last - 108},
		} {
			t.Run(name, func(t *testing.T) {
				tx := begin(t, d)
				exec(t, tx, fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
					SELECT %d + i, 'order', '%s', 'Placed', '{}', '2019-01-01' FROM generate_series(0, least(150, %d - %[1]d)) i`, c.first, three, int64(last)))
				rows := must(eventsdb.New(tx).ReloadLanes(t.Context(), eventsdb.ReloadLanesParams{
					Subscriber: mail, HoldBack: true, MaxBytes: 1 << 20, PerLane: 10, AggregateTypes: []string{"order"}, AggregateIds: []uuid.UUID{three}, FromIds: []int64{1},
				}))(t)
				equal(t, "ids", ids(rows), c.want)
				for _, r := range rows {
					if r.State != 3 || r.Payload != nil {
						t.Errorf("%+v", r)
					}
				}
			})
		}
	})

	t.Run("returns at most PerLane rows for each lane", func(t *testing.T) {
		equal(t, "ids", ids(reload(t, func(p *eventsdb.ReloadLanesParams) {
			p.PerLane = 1
			p.HoldBack = false
		})), []int64{waiting, due})
	})

	t.Run("limits each lane to MaxBytes, but always returns one payload", func(t *testing.T) {
		var with []int64
		for _, r := range reload(t, func(p *eventsdb.ReloadLanesParams) {
			p.MaxBytes = 1
			p.HoldBack = false
			p.FromIds = []int64{held, due, 1, 1}
		}) {
			if r.Payload != nil {
				with = append(with, r.ID)
			}
		}
		equal(t, "with a payload", with, []int64{held, due})
	})
}

func TestFetchDue(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	queries := eventsdb.New(d.Pool)
	exec(t, d.Pool, subscribes(mail))
	start := pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}
	// fetch returns the due rows after a position, and in how many µs the next retry is due.
	fetch := func(t *testing.T, at pgtype.Timestamptz, id, limit int64) (rows []eventsdb.FetchDueRow, next *int64) {
		t.Helper()
		rows = must(queries.FetchDue(t.Context(), eventsdb.FetchDueParams{Subscriber: mail, KnownIds: "{}", AfterTime: at, AfterID: id, PageSize: limit}))(t)
		last := len(rows) - 1
		if last < 0 || rows[last].ID != 0 || rows[last].NextRetryAt.Valid {
			t.Fatalf("the last row is not the timer's: %+v", rows)
		}
		return rows[:last], rows[last].NextInUs
	}

	if rows, next := fetch(t, start, 0, 10); len(rows) > 0 || next != nil {
		t.Errorf("an empty table: %+v, next %v", rows, next)
	}
	add(t, d.Pool, 1, isPending)
	addOwed(t, d.Pool, 1, isDead)
	exec(t, d.Pool, owes(crm, add(t, d.Pool, 1, isPending), isDue))
	if rows, next := fetch(t, start, 0, 10); len(rows) > 0 || next != nil {
		t.Errorf("nothing in retry: %+v, next %v", rows, next)
	}

	var want []int64
	later := addOwed(t, d.Pool, 2, "next_retry_at = '2026-01-02'")
	for range 7 {
		want = append(want, addOwed(t, d.Pool, 2, "next_retry_at = '2026-01-01'"))
	}
	first := addOwed(t, d.Pool, 3, "next_retry_at = '-infinity'")
	want = append([]int64{first}, append(want, later)...)

	t.Run("pages through equal times without a gap or a repetition", func(t *testing.T) {
		for _, limit := range []int64{1, 2, 3, 100} {
			var got []int64
			at := start
			id := int64(0)
			for {
				rows, _ := fetch(t, at, id, limit)
				for _, r := range rows {
					got = append(got, r.ID)
					at = r.NextRetryAt
					id = r.ID
				}
				if int64(len(rows)) < limit {
					break
				}
			}
			equal(t, fmt.Sprintf("pages of %d", limit), got, want)
		}
	})

	t.Run("says when the next one is due, however many are", func(t *testing.T) {
		addOwed(t, d.Pool, 4, "next_retry_at = now() + interval '9999 years'")
		_, next := fetch(t, start, 0, 1)
		if year := int64(365.25 * 24 * time.Hour / time.Microsecond); next == nil || *next != year {
			t.Errorf("far in the future: %v µs, want a year", next)
		}
		addOwed(t, d.Pool, 4, "next_retry_at = now() + interval '1 hour'")
		_, next = fetch(t, start, 0, 1)
		if hour := time.Hour.Microseconds(); next == nil || *next > hour || *next < hour-statementSlack.Microseconds() {
			t.Errorf("in an hour: %v µs", next)
		}
	})
}

// statementSlack is the time that a test may take between two statements.
const statementSlack = time.Minute

// TestReadSequenceSeesContention stalls commits with a synchronous standby that does not exist. The
// first publisher then holds the NOTIFY lock, and the others wait for that lock.
func TestReadSequenceSeesContention(t *testing.T) {
	t.Parallel()
	server := pgtest.Cluster(t)
	d := pgtest.DatabaseOn(t, server)
	elsewhere := pgtest.DatabaseOn(t, server)
	const insert = "INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', gen_random_uuid(), 'Placed', '{}')"
	// notifying counts the transactions that wait for the NOTIFY lock, and those among them that
	// have allocated an id in this database.
	notifying := func() (waiting, ours int) {
		t.Helper()
		found := must(eventsdb.New(d.Pool).ReadSequence(t.Context(), sequence))(t)[1:]
		for _, f := range found {
			if f.Notifying {
				waiting++
				f.Notifying = false
				if slices.Contains(found, f) {
					ours++
				}
			}
		}
		return waiting, ours
	}
	exec(t, d.Pool, "SELECT events.outbox_set_notify('always')")
	exec(t, elsewhere.Pool, "SELECT events.outbox_set_notify('always')")
	exec(t, d.Pool, "ALTER SYSTEM SET synchronous_standby_names = 'ghost'", "SELECT pg_reload_conf()")
	var publishers sync.WaitGroup
	for _, db := range []*pgtest.DB{d, d, d, elsewhere} {
		conn := db.Connect(t)
		publishers.Go(func() {
			if _, err := conn.Exec(context.Background(), insert); err != nil {
				t.Error(err)
			}
		})
	}
	var ours int
	eventually(t, "three publishers wait", func() (all bool) {
		var waiting int
		waiting, ours = notifying()
		return waiting >= 3
	})
	if ours != 2 && ours != 3 { // any of the four publishers may hold the lock
		t.Errorf("%d of 3 publishers that wait are known as ours", ours)
	}
	exec(t, d.Pool, "ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
	publishers.Wait()
	if waiting, _ := notifying(); waiting != 0 {
		t.Errorf("%d wait after it is over", waiting)
	}
}

func TestReadSequence(t *testing.T) {
	t.Parallel()
	server := pgtest.Cluster(t, func(o *temppg.Options) { o.Settings = map[string]string{"max_prepared_transactions": "5"} })
	d := pgtest.DatabaseOn(t, server)
	exec(t, d.Pool, "ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify", "CREATE TABLE other (id BIGSERIAL)")
	holders := func() int {
		t.Helper()
		found := must(eventsdb.New(d.Pool).ReadSequence(t.Context(), sequence))(t)
		var last int64
		if err := d.Pool.QueryRow(t.Context(), "SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM events.outbox_id_seq").Scan(&last); err != nil {
			t.Fatal(err)
		}
		if first := found[0]; first.Holder != "" || first.LastValue != last {
			t.Errorf("the first row is %+v, the last value is %d", first, last)
		}
		return len(found) - 1
	}
	if n := holders(); n != 0 {
		t.Errorf("%d holders of an unused sequence", n)
	}
	const insert = "INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', gen_random_uuid(), 'Placed', '{}')"
	for _, c := range []struct {
		name       string
		statements []string
		want       int
		end        string
	}{
		{"an open publisher", []string{insert, insert}, 1, "COMMIT"},
		{"a publisher that took its event back to a savepoint", []string{"SAVEPOINT s", insert, "ROLLBACK TO s"}, 1, "COMMIT"},
		{"a transaction that has allocated an id and not used it", []string{"SELECT nextval('events.outbox_id_seq')"}, 1, "ROLLBACK"},
		{"a prepared transaction", []string{insert, "PREPARE TRANSACTION 'p'"}, 1, "COMMIT PREPARED 'p'"},
		{"not a transaction that uses another sequence", []string{"INSERT INTO other DEFAULT VALUES"}, 0, "COMMIT"},
		{"not a transaction that reads or marks", []string{"SELECT last_value FROM events.outbox_id_seq", "UPDATE events.outbox SET published_at = now()"}, 0, "COMMIT"},
	} {
		t.Run(c.name, func(t *testing.T) {
			session := d.Connect(t)
			exec(t, session, append([]string{"BEGIN"}, c.statements...)...)
			if n := holders(); n != c.want {
				t.Errorf("%d holders, want %d", n, c.want)
			}
			exec(t, session, c.end)
			if n := holders(); n != 0 {
				t.Errorf("%d holders after %s, want none", n, c.end)
			}
		})
	}
}

// A transaction is tracked by its 64-bit top-level id, and not by the id of a savepoint.
func TestEndedTransactions(t *testing.T) {
	t.Parallel()
	const epoch = 1 << 32
	for name, firstXid := range map[string]int64{
		"epoch 0":           xidsPerPage + 10,
		"epoch 1":           epoch + xidsPerPage + 10,
		"from epoch 0 to 1": epoch - 3,
		"from epoch 1 to 2": 2*epoch - 3,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := databaseAtXid(t, firstXid)
			queries := eventsdb.New(d.Pool)
			var publishers []eventsdb.DBTX
			var xids []string
			want := make(map[string]string)
			for range 3 {
				conn := d.Connect(t)
				exec(t, conn, "BEGIN", "SAVEPOINT first")
				add(t, conn, 1, isPending)
				holder := value[string](t, conn, "SELECT virtualtransaction FROM pg_locks WHERE pid = pg_backend_pid() LIMIT 1")
				want[holder] = value[string](t, conn, "SELECT pg_current_xact_id()::text")
				xids = append(xids, want[holder])
				publishers = append(publishers, conn)
			}
			checkOpen := func(when string) {
				t.Helper()
				var holders []string
				for _, h := range must(queries.ReadSequence(t.Context(), sequence))(t)[1:] {
					holders = append(holders, h.Holder)
				}
				got := make(map[string]string)
				for _, row := range must(queries.TransactionIDs(t.Context(), holders))(t) {
					got[row.Holder] = row.Xid
				}
				if !maps.Equal(got, want) {
					t.Errorf("%s: the ids are %v, want %v", when, got, want)
				}
				ended := must(queries.EndedTransactions(t.Context(), slices.Collect(maps.Values(got))))(t)
				if len(ended) > 0 {
					t.Errorf("%s: %v have ended", when, ended)
				}
			}

			// A snapshot's xmax is one more than the highest id that has ended.
			checkOpen("at and above xmax")
			exec(t, d.Pool, "SELECT pg_current_xact_id()")
			checkOpen("below xmax")
			for _, conn := range publishers {
				exec(t, conn, "SAVEPOINT second")
				add(t, conn, 1, isPending)
			}
			checkOpen("below xmax, with savepoints above it")

			for i, conn := range publishers {
				exec(t, conn, "COMMIT")
				ended := must(queries.EndedTransactions(t.Context(), xids))(t)
				if !slices.Equal(ended, xids[:i+1]) {
					t.Errorf("%v have ended, want %v", ended, xids[:i+1])
				}
			}
		})
	}
}

// xidsPerPage is the number of transactions in one page of pg_xact.
const xidsPerPage = 32768

// databaseAtXid returns a database on a private server whose next transaction id is next.
func databaseAtXid(t *testing.T, next int64) *pgtest.DB {
	t.Helper()
	server := pgtest.Cluster(t, func(o *temppg.Options) {
		o.Settings = map[string]string{"autovacuum": "off"} // ANALYZE would use transaction ids.
	})
	d := pgtest.DatabaseOn(t, server)
	binDir := value[string](t, d.Pool, "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
	exec(t, d.Pool, "VACUUM FREEZE") // Only frozen rows stay visible after the jump.
	d.Pool.Reset()
	if err := server.Halt(t.Context(), temppg.Fast); err != nil {
		t.Fatal(err)
	}

	// The server creates a page of pg_xact only for the page's first id, so start there.
	pageStart := fmt.Sprint(uint32(next - next%xidsPerPage))
	resetWAL(t, binDir, server.DataDir(), "-e", fmt.Sprint(next>>32), "-x", pageStart, "-u", pageStart)
	if err := server.Resume(t.Context()); err != nil {
		t.Fatal(err)
	}
	exec(t, d.Pool, fmt.Sprintf("DO $$ BEGIN WHILE pg_current_xact_id() < '%d' LOOP COMMIT; END LOOP; END $$", next-1))
	return d
}

func TestSpecificationQueries(t *testing.T) {
	t.Parallel()

	t.Run("FetchUnpublishedBatch returns what is pending or due, in id order", func(t *testing.T) {
		t.Parallel()
		d := pgtest.Database(t)
		due := add(t, d.Pool, 1, isDue)
		add(t, d.Pool, 1, isWaiting)
		add(t, d.Pool, 1, isDead)
		add(t, d.Pool, 1, isPublished)
		pending := add(t, d.Pool, 1, isPending)
		next := add(t, d.Pool, 1, isPending)
		for size, want := range map[int64][]int64{50: {due, pending, next}, 2: {due, pending}} {
			var ids []int64
			for _, r := range must(eventsdb.New(d.Pool).FetchUnpublishedBatch(t.Context(), size))(t) {
				ids = append(ids, r.ID)
			}
			equal(t, fmt.Sprintf("batch of %d", size), ids, want)
		}
	})

	t.Run("MarkPublished and MarkRetry leave a published event alone", func(t *testing.T) {
		t.Parallel()
		d := pgtest.Database(t)
		queries := eventsdb.New(d.Pool)
		id := add(t, d.Pool, 1, isPending)
		retry := func() error {
			return queries.MarkRetry(t.Context(), eventsdb.MarkRetryParams{ID: id, LastError: "failed", DelayUs: time.Hour.Microseconds()})
		}
		if err := retry(); err != nil {
			t.Fatal(err)
		}
		if !value[bool](t, d.Pool, "SELECT retry_count = 1 AND last_error = 'failed' AND next_retry_at > now() + interval '59 minutes' FROM events.outbox") {
			t.Error("MarkRetry did not mark")
		}
		if err := queries.MarkPublished(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		before := value[string](t, d.Pool, "SELECT to_jsonb(o)::text FROM events.outbox o WHERE published_at IS NOT NULL")
		if err := retry(); err != nil {
			t.Fatal(err)
		}
		if err := queries.MarkPublished(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		if after := value[string](t, d.Pool, "SELECT to_jsonb(o)::text FROM events.outbox o"); after != before {
			t.Errorf("the row was %s and is %s", before, after)
		}
	})

	t.Run("ArchiveOldOutboxEvents deletes what was published long ago, and nothing else", func(t *testing.T) {
		t.Parallel()
		d := pgtest.Database(t)
		const old = ", occurred_at = now() - interval '1 year'"
		add(t, d.Pool, 1, "published_at = now() - interval '31 days'")
		add(t, d.Pool, 1, "published_at = now() - interval '31 days', retry_count = 10"+old)
		left := []int64{
			add(t, d.Pool, 1, "published_at = now() - interval '29 days'"+old),
			add(t, d.Pool, 1, isDead+old), add(t, d.Pool, 1, isWaiting+old), add(t, d.Pool, 1, "retry_count = 0"+old),
		}
		retention := 30 * 24 * time.Hour
		if n := must(eventsdb.New(d.Pool).ArchiveOldOutboxEvents(t.Context(), retention.Microseconds()))(t); n != 2 {
			t.Errorf("deleted %d, want 2", n)
		}
		equal(t, "left", value[[]int64](t, d.Pool, "SELECT array_agg(id ORDER BY id) FROM events.outbox"), left)
	})
}
