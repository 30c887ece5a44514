package poller

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
	"github.com/outbox/outbox/poller/internal/session"
	"github.com/outbox/outbox/poller/internal/settle"
)

// TestTableMeansTheStatements verifies the in-memory model that the simulations use. It loads the
// same random content into PostgreSQL and a [modelDB]. Both must return the same results for the
// loop's statements, and end up with the same content.
func TestTableMeansTheStatements(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	conn, err := connectTo(t, d.URL, "owner")(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close(t.Context(), conn)
	tuned, err := eventsdb.New(conn).TuneSession(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	sess := session.New(conn, int32(conn.PgConn().PID()), d.Pool, func(error) {})
	from := &queue.Origin{ServerStart: tuned.ServerStarted.Time, HandlerContext: t.Context()}
	defer sess.StartWatchdog(t.Context())()
	rapid.Check(t, func(t *rapid.T) {
		cfg := randomConfig(t, Ordering(uniform(2).Draw(t, "ordering")), 1+uniform(3).Draw(t, "subscribers"))
		cfg.Pool = d.Pool
		s := fetch.New(sess, cfg.sourceConfig(from))
		c := &comparison{T: t, cfg: cfg, real: s, origin: from, conn: conn, model: randomModel(t, cfg)}
		c.load()
		mine := partition.All.Without(partition.Set(uniform(2).Draw(t, "shared")) << partition.Of(aggregateKey(0).ID))
		s.SetPartitions(mine)
		c.model.SetPartitions(mine)
		c.compareReads()
		c.compareWrites()
	})
}

// edgeIDs lie near the boundaries of the 1,024-bit blocks in events.outbox_mark.
var edgeIDs = []int64{-1025, -1, 1, 2, 3, 1021, 1022, 1023, 1024, 1025, 1026, 2047, 4096, math.MaxInt64 - 1, math.MaxInt64}

// hour is one hour in the model's unit of time.
const hour = int64(time.Hour / time.Microsecond)

func randomModel(t *rapid.T, cfg Config) *modelDB {
	db := &modelDB{
		program:        *cfg.program(),
		blockOnFailure: cfg.Ordering == PerAggregate,
		largeLimits:    true,
		now:            time.Now().UnixMicro(),
	}
	oneIn := func(n int) bool { return uniform(n).Draw(t, "one in") == n-1 }
	at := func() int64 {
		return []int64{db.now - 24*hour, db.now + 24*hour, deadLetter}[uniform(3).Draw(t, "time")]
	}
	for _, id := range edgeIDs {
		if oneIn(8) && id != 3 {
			continue
		}
		r := &record{
			id:        id,
			key:       aggregateKey(uniform(3).Draw(t, "aggregate")),
			payload:   []byte("1"),
			published: oneIn(4),
			eventType: []string{"Happened", "Happened", "ForFirst", "ForNobody"}[uniform(4).Draw(t, "type")],
			bits:      uint8(uniform(1<<len(cfg.Subscribers)).Draw(t, "bits")),
		}
		r.predatesGroup = r.published && oneIn(2)
		for _, name := range db.program.Names() {
			if oneIn(4) {
				o := db.ensureOwed(r, name)
				o.retryAt = at()
				o.failed = oneIn(2)
				o.onward = oneIn(4)
			}
		}
		db.records = append(db.records, r)
	}
	db.lastValue = []int64{0, 1022, 4096}[uniform(3).Draw(t, "horizon")]
	for _, name := range db.program.Names() {
		db.advanceCheckpoint(name)
	}
	// Simulate a reused id: the first event is unprocessed, although the checkpoints (the stored id
	// ranges that may still hold work) may exclude it.
	db.records[0].bits = 0
	db.records[0].predatesGroup = false
	return db
}

// comparison pairs a real database with its model.
type comparison struct {
	*rapid.T
	cfg    Config
	real   *fetch.Source
	origin *queue.Origin
	conn   *pgx.Conn
	model  *modelDB
}

func (c *comparison) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// load replaces the database's content with the model's.
func (c *comparison) load() {
	var b pgx.Batch
	for _, name := range []string{"outbox_owed", "outbox_subscriber", "outbox"} {
		b.Queue("DELETE FROM events." + name)
	}
	for _, s := range c.model.program.Subscribers {
		var unread []string
		for _, open := range c.model.checkpoint(s.Name) {
			unread = append(unread, strings.Replace(fmt.Sprintf("[%d,%d]", open.First, open.Last), fmt.Sprint(math.MaxInt64, "]"), ")", 1))
		}
		b.Queue(`INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, unread, anchor_id, anchor_at)
			VALUES ($1, $2, $3, $4, $5, $6::text::int8multirange, $7, 'epoch')`,
			s.Name, c.cfg.Group, s.Types, s.Patterns, timestamp(1), "{"+strings.Join(unread, ",")+"}", c.model.records[0].id)
	}
	for _, r := range c.model.records {
		// The model has no retry columns, because they must not affect any statement.
		retryAt := []any{nil, nil, timestamp(0), timestamp(deadLetter)}[uniform(4).Draw(c.T, "next_retry_at")]
		b.Queue(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, next_retry_at, published_at)
			VALUES ($1, $2, $3, $4, '1', 'epoch', $5, CASE WHEN $7 THEN 'epoch' WHEN $6 THEN now() END)`,
			r.id, r.key.Type, r.key.ID, r.eventType, retryAt, r.published, r.predatesGroup)
		for _, name := range c.model.program.Names() {
			if r.bits&c.model.bit(name) != 0 {
				b.Queue(`INSERT INTO events.outbox_mark AS m VALUES ($1, $2, set_bit(0::bit(1024), $3, 1))
					ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`, name, r.id>>10, r.id&1023)
			}
		}
	}
	for _, o := range c.model.owed {
		b.Queue("INSERT INTO events.outbox_owed VALUES ($1, $2, $3, $4, $5, 0, CASE WHEN $6 THEN 'no' END, $7, gen_random_uuid())",
			o.id, o.subscriber, o.key.Type, o.key.ID, o.onward, o.failed, timestamp(o.retryAt))
	}
	c.must(c.conn.SendBatch(context.Background(), &b).Close())
}

// requireSame runs query against the database and the model, and fails if the results differ.
func (c *comparison) requireSame(name string, query func(statements) (string, error)) {
	c.Helper()
	got, err := query(c.real)
	c.must(err)
	want, err := query(c.model)
	c.must(err)
	if got != want {
		c.Fatalf("%s:\ndatabase: %s\nmodel:    %s", name, got, want)
	}
}

func showRows(rows []*queue.Row) (text string) {
	for _, r := range rows {
		text += fmt.Sprintln(r.ID, r.State, r.Payload != nil, r.Owed, r.Marked, r.BlockedFor, r.MarkedFor, r.PublishedAt.Before(queue.MomentOf(timestamp(1))))
	}
	return text
}

func (c *comparison) randomID() int64 { return edgeIDs[uniform(len(edgeIDs)).Draw(c.T, "id")] }

func (c *comparison) compareReads() {
	ctx := context.Background()
	readers := c.model.program.Subscribers
	subscriber := readers[len(readers)-1]
	after := max(0, c.randomID()-1)
	upTo := c.randomID()
	req := fetch.Request{Readers: readers, Limit: 2 + uniform(8).Draw(c.T, "limit"), MaxBytes: 1 << 20}
	positions := []fetch.Position{{Subscriber: readers[0].Name, After: upTo}, {Subscriber: subscriber.Name, After: after}}
	c.requireSame("unmarked", func(s statements) (string, error) {
		unread, err := s.Unmarked(ctx, positions, maxSpans)
		for i := range unread {
			unread[i].Spans = cursor.Union(unread[i].Spans)
		}
		req.Spans = unread[1].Spans
		return fmt.Sprint(unread), err
	})
	if rapid.Bool().Draw(c.T, "tail") {
		req.Spans = []idrange.Span{{First: after + 1, Last: math.MaxInt64}}
	}
	req.Gaps = []idrange.Span{{First: 1, Last: 2}, {First: 1022, Last: 1024}}[:uniform(3).Draw(c.T, "gaps")]
	if c.model.blockOnFailure && rapid.Bool().Draw(c.T, "blockable") {
		req.Blockable = c.model.program.Names()
	}
	c.requireSame("fetch", func(s statements) (string, error) {
		p, err := s.Page(ctx, req)
		return fmt.Sprint(p.LateIDs, p.OtherLateIDs, showRows(p.LateRows), "new: ", showRows(p.Rows)), err
	})
	var mine []int64
	for _, r := range c.model.records {
		if !c.model.inOtherPartition(r.key) {
			mine = append(mine, r.id)
		}
	}
	c.requireSame("fetchByID", func(s statements) (string, error) {
		rows, err := s.ByID(ctx, readers, mine, 1<<20)
		return showRows(rows), err
	})
	c.requireSame("reload", func(s statements) (text string, err error) {
		results, err := s.Reload(ctx, subscriber, []queue.Reload{{Key: aggregateKey(1), From: after}, {Key: aggregateKey(2), From: -2000}}, req.Limit, 1<<20)
		for _, r := range results {
			text += fmt.Sprintln(r.Blocked, r.Blocker, showRows(r.Rows))
		}
		return text, err
	})
	known := c.drawKnown()
	repeated := rapid.Bool().Draw(c.T, "repeated scan")
	skipsReplays := !repeated && rapid.Bool().Draw(c.T, "scan ahead")
	c.requireSame("fetchDue", func(s statements) (string, error) {
		var at readplan.Retries
		at.Restart(time.Now())
		at.SkipsReplays = skipsReplays
		if repeated {
			at.SeenUntil = timestamp(deadLetter)
		}
		d, err := s.Due(ctx, subscriber.Name, &at, known, req.Limit)
		retries := slices.DeleteFunc(slices.Clone(d.Rows), func(due readplan.Due) bool { return due.Replayed })
		return fmt.Sprint(dueIDs(d.Rows), dueIDs(retries), d.Omitted, d.HasWaiting, d.HasDead), err
	})
	sweep := fetch.SweepRequest{
		Subscriber: subscriber.Name,
		After:      after,
		UpTo:       upTo,
		Limit:      []int{3, sweepRows}[uniform(2).Draw(c.T, "slice")],
		Known:      known,
	}
	c.requireSame("sweep", func(s statements) (string, error) {
		events, err := sweepToEnd(ctx, s, sweep)
		return fmt.Sprint(events), err
	})
	c.requireSame("dueScanned", func(s statements) (string, error) {
		var names []string
		var scans []*readplan.Retries
		for _, name := range append([]string{subscriber.Name}, c.real.Subscribers...) {
			names = append(names, name)
			var scan readplan.Retries
			scan.Restart(time.Now())
			page, err := s.Due(ctx, name, &scan, queue.Known{}, 1)
			if err != nil {
				return "", err
			}
			scan.RecordScan(time.Now(), page, false)
			scans = append(scans, &scan)
		}
		list, err := s.DueScanned(ctx, names, scans)
		return fmt.Sprint(list), err
	})
	c.requireSame("states", func(s statements) (text string, err error) {
		states, err := s.States(ctx, nil)
		for _, s := range states.Subscribers {
			text += fmt.Sprintln(s.Name, s.Paused, s.Walking, s.Onward, s.CaughtUp, queue.MomentOf(s.Since.Timestamptz),
				s.Retrying, s.OnlyDead, s.Due)
		}
		return text, err
	})
}

// drawKnown draws the events that a subscriber has in memory, or will reload.
func (c *comparison) drawKnown() (known queue.Known) {
	for _, r := range c.model.records {
		hasLane := slices.ContainsFunc(known.Deferred, func(d queue.Deferred) bool { return d.Key == r.key })
		switch n := uniform(8).Draw(c.T, "known"); {
		case n >= 6:
			known.InFlight = append(known.InFlight, r.id)
		case n == 5 && !hasLane:
			last := []int64{r.id, math.MaxInt64}[uniform(2).Draw(c.T, "deferred up to")]
			known.Deferred = append(known.Deferred, queue.Deferred{Key: r.key, First: r.id, Last: last})
		}
	}
	return known
}

// sweepToEnd runs the sweep (the scan for missed events) to its end, and returns the
// events sorted by id. The results of a single Sweep call cannot be compared, because the database
// counts the rows of events.outbox_mark against the row limit and the model does not.
func sweepToEnd(ctx context.Context, s statements, req fetch.SweepRequest) ([]fetch.Unmarked, error) {
	var events []fetch.Unmarked
	for {
		slice, err := s.Sweep(ctx, req)
		if err != nil {
			return nil, err
		}
		events = append(events, slice.Events...)
		if slice.Next == checkpoint.BeforeAll || slice.Next == req.UpTo {
			break
		}
		if slice.Next <= req.After || slice.Next > req.UpTo {
			return nil, fmt.Errorf("the sweep went from %d to %d, and should end at %d", req.After, slice.Next, req.UpTo)
		}
		req.After = slice.Next
	}
	slices.SortFunc(events, func(a, b fetch.Unmarked) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Compact(events), nil
}

func dueIDs(rows []readplan.Due) (ids []int64) {
	for _, r := range rows {
		ids = append(ids, r.ID)
	}
	slices.Sort(ids)
	return ids
}

func (c *comparison) compareWrites() {
	ctx := context.Background()
	names := c.model.program.Names()
	busy := []uuid.UUID{aggregateKey(1).ID}[:uniform(2).Draw(c.T, "busy")]
	if len(c.model.owed) > 0 {
		id := c.model.owed[0].id
		c.requireSame("expandOne", func(s statements) (string, error) {
			heads, err := s.ExpandOne(ctx, names[0], id, prepareRows)
			return fmt.Sprint(dueIDs(heads)), err
		})
	}
	c.requireSame("expand", func(s statements) (string, error) {
		heads, err := s.Expand(ctx, names[0], busy, prepareRows)
		return fmt.Sprint(dueIDs(heads)), err
	})
	var batch []queue.Outcome
	for _, r := range c.model.records {
		for i := range names {
			if kind := dispatch.Kind(uniform(8).Draw(c.T, "outcome")); kind >= dispatch.Delivered && kind <= dispatch.Dead {
				e := c.model.read(r) // The random fields below can make this row stale.
				e.Subscriber = i
				e.Origin = c.origin
				e.Unclaimed = r.eventType == "ForNobody"
				e.Owed = rapid.Bool().Draw(c.T, "owed")
				batch = append(batch, queue.Outcome{
					Row:    e,
					Result: &dispatch.Outcome{Kind: kind, Error: "no", Delay: time.Hour},
				})
			}
		}
	}
	to := settle.Target{
		Pool:        c.cfg.Pool,
		Group:       c.cfg.Group,
		Subscribers: names,
		Observe:     func(settle.Written) {},
	}
	if len(batch) > 0 {
		_, err := c.conn.Exec(ctx, "UPDATE events.outbox_subscriber SET registration = $1", c.origin.Registration)
		c.must(err)
		got, err := settle.NewStore(to, settle.NewStamper(to, nil, nil, c.cfg.Log)).Settle(ctx, batch)
		c.must(err)
		for i, want := range c.model.settle(batch) {
			if got[i].Applied != want.Applied || got[i].Dead != want.Dead || got[i].Orphaned != want.Orphaned {
				c.Fatalf("event %d is settled as %+v, in the model as %+v", want.Row.ID, got[i], want)
			}
		}
	}
	c.model.stamp()
	for _, from := range []int64{-2048, -1024, 0, 1024, 4096, math.MaxInt64 - 1023} {
		_, err := eventsdb.New(c.conn).Stamp(ctx, eventsdb.StampParams{
			FromID:     from,
			ToID:       from + 1023,
			GroupName:  c.cfg.Group,
			SkipLocked: len(busy) > 0,
		})
		c.must(err)
	}
	c.compareContent()
}

func (c *comparison) compareContent() {
	var got, want []string
	c.must(c.conn.QueryRow(context.Background(), `SELECT ARRAY(
		SELECT concat_ws(' ', id, (published_at IS NOT NULL)::text) FROM events.outbox
		UNION ALL SELECT concat_ws(' ', id, subscriber) FROM events.outbox, events.outbox_mark WHERE block = id >> 10 AND get_bit(bits, (id & 1023)::int) = 1
		UNION ALL SELECT concat_ws(' ', outbox_id, subscriber, onward::text, retry_count, (next_retry_at < 'infinity')::text) FROM events.outbox_owed)`).Scan(&got))
	for _, r := range c.model.records {
		want = append(want, fmt.Sprintf("%d %t", r.id, r.published))
		for _, name := range c.model.program.Names() {
			if r.bits&c.model.bit(name) != 0 {
				want = append(want, fmt.Sprintf("%d %s", r.id, name))
			}
		}
	}
	for _, o := range c.model.owed {
		want = append(want, fmt.Sprintf("%d %s %t %d %t", o.id, o.subscriber, o.onward, o.retryCount, o.live()))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		c.Fatalf("database: %q\nmodel:    %q", got, want)
	}
}
