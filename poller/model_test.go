package poller

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
	"github.com/outbox/outbox/poller/internal/settle"
)

// modelDB is an in-memory model of the outbox tables. It implements [statements] with the same
// semantics as the SQL in db/queries/events, which TestTableMeansTheStatements verifies. Each
// statement runs atomically on the committed rows. The clock moves only when a test moves it.
type modelDB struct {
	now             int64     // microseconds
	lastValue       int64     // the id sequence's last value
	records         []*record // events.outbox, in id order
	open            []*transaction
	opened          int // number of transactions begun so far
	failovers       int64
	erasures        int64
	blockOnFailure  bool // a failed event blocks its aggregate
	notifiesRetries bool // workers are notified when a dead letter is retried
	redrives        int  // how many dead letters have become retries
	program         roster.Program
	owed            []*owedRow // events.outbox_owed, in id order
	backfilling     string     // the subscriber whose backfill has yet to end
	largeLimits     bool       // disables the small limits of modelDB.limit
	// closed holds, per subscriber, the id ranges that are recorded as fully processed (those
	// outside its checkpoint), in ascending order.
	closed map[string][]idrange.Span

	pausedNames []string
	// holds has the partitions that have noticed each hold, and the events that they have reported.
	holds  map[string]*holdReport
	others partition.Set // the partitions that the querying worker does not hold
}

func (db *modelDB) ListensForRetries() bool { return db.notifiesRetries }

func (db *modelDB) inOtherPartition(key queue.Aggregate) bool {
	return db.others.Has(partition.Of(key.ID))
}

// record is a row of events.outbox.
type record struct {
	id            int64
	key           queue.Aggregate
	payload       json.RawMessage
	published     bool
	predatesGroup bool  // published before the subscribers existed
	bits          uint8 // the subscribers that have processed it; see modelDB.bit
	eventType     string
	occurredAt    int64 // the failover count at insertion, which tells reused ids apart
}

// deadLetter is the time of a retry that never becomes due.
const deadLetter = math.MaxInt64

// transaction is a publisher's open transaction.
type transaction struct {
	name string
	key  queue.Aggregate
	rows []*record
}

func aggregateKey(n int) queue.Aggregate {
	return queue.Aggregate{Type: "thing", ID: uuid.UUID{15: byte(n)}}
}

// begin opens a transaction that writes one aggregate.
func (db *modelDB) begin(key queue.Aggregate) *transaction {
	db.opened++
	tx := &transaction{name: "7/" + strconv.Itoa(db.opened), key: key}
	db.open = append(db.open, tx)
	return tx
}

// insertNext adds a row with the sequence's next id and a payload of size bytes. It returns the id.
func (db *modelDB) insertNext(tx *transaction, size int) int64 {
	db.lastValue++
	for db.taken(db.lastValue) {
		db.lastValue++ // A real insert would fail on the duplicate key, and use up the id.
	}
	db.insert(tx, db.lastValue, size)
	return db.lastValue
}

// taken reports whether there is a row with the id, committed or not.
func (db *modelDB) taken(id int64) bool {
	hasID := func(r *record) bool { return r.id == id }
	return slices.ContainsFunc(db.records, hasID) ||
		slices.ContainsFunc(db.open, func(tx *transaction) bool { return slices.ContainsFunc(tx.rows, hasID) })
}

// insert adds a row with an explicit id, without advancing the sequence.
func (db *modelDB) insert(tx *transaction, id int64, size int) {
	tx.rows = append(tx.rows, &record{
		id:         id,
		key:        tx.key,
		payload:    make(json.RawMessage, size),
		eventType:  "Happened",
		occurredAt: db.failovers,
	})
}

func (db *modelDB) commit(tx *transaction) {
	db.records = append(db.records, tx.rows...)
	slices.SortFunc(db.records, func(a, b *record) int { return cmp.Compare(a.id, b.id) })
	db.rollback(tx)
}

func (db *modelDB) rollback(tx *transaction) {
	db.open = slices.DeleteFunc(db.open, func(o *transaction) bool { return o == tx })
}

// hasOpenWriter reports whether an open transaction writes the aggregate.
func (db *modelDB) hasOpenWriter(key queue.Aggregate) bool {
	return slices.ContainsFunc(db.open, func(tx *transaction) bool { return tx.key == key })
}

// skippedOpenID returns an uncommitted id that c would miss if it were committed now.
func (db *modelDB) skippedOpenID(c *cursor.Cursor) (id int64, passed bool) {
	for _, tx := range db.open {
		for _, r := range tx.rows {
			inGap := slices.ContainsFunc(c.Gaps(), func(g idrange.Span) bool { return g.First <= r.id && r.id <= g.Last })
			if r.id <= c.SafeWatermark() || r.id <= c.Position() && !inGap && !slices.Contains(c.Detached(), tx.name) {
				return r.id, true
			}
		}
	}
	return 0, false
}

func (db *modelDB) record(id int64) *record {
	i := slices.IndexFunc(db.records, func(r *record) bool { return r.id == id })
	if i < 0 {
		return nil
	}
	return db.records[i]
}

// blocked reports whether an event of the aggregate before id awaits a retry or a replay.
func (db *modelDB) blocked(subscriber string, key queue.Aggregate, id int64) bool {
	first := db.firstBlocker(subscriber, key)
	return first != nil && first.id < id
}

// firstBlocker returns the first owed row that blocks the aggregate's later events, or nil.
func (db *modelDB) firstBlocker(subscriber string, key queue.Aggregate) *owedRow {
	for _, d := range db.owed {
		if db.blockOnFailure && d.subscriber == subscriber && d.key == key && d.live() {
			return d
		}
	}
	return nil
}

// mustWait reports whether a fetch must flag r as blocked, so that only a reload delivers it.
func (db *modelDB) mustWait(subscriber string, r *record) bool {
	return db.blocked(subscriber, r.key, r.id) || db.blockOnFailure && db.findOwed(r.id, subscriber).live()
}

// visible returns the committed rows in spans.
func (db *modelDB) visible(spans ...idrange.Span) (list []*record) {
	for _, s := range spans {
		for _, r := range db.records {
			if r.id >= s.First && r.id <= s.Last {
				list = append(list, r)
			}
		}
	}
	return list
}

// read converts r into a query result without a payload. It checks whether r is blocked only for
// the subscribers in blockable.
func (db *modelDB) read(r *record, blockable ...string) *queue.Row {
	found := &queue.Row{
		Origin:     &queue.Origin{},
		ID:         r.id,
		Aggregate:  r.key,
		EventType:  r.eventType,
		OccurredAt: timestamp(r.occurredAt),
	}
	if r.predatesGroup {
		found.PublishedAt = queue.MomentOf(timestamp(0))
	}
	if db.inOtherPartition(r.key) {
		found.State = queue.Excluded
	}
	for _, name := range blockable {
		if found.State == queue.Pending && db.mustWait(name, r) {
			found.BlockedFor = append(found.BlockedFor, name)
		}
	}
	return found
}

// payload returns r's payload, or nil if none of readers wants r.
func (db *modelDB) payload(r *record, readers ...roster.Subscriber) json.RawMessage {
	if !slices.ContainsFunc(readers, func(s roster.Subscriber) bool { return db.wants(s.Name, r) }) {
		return nil
	}
	return r.payload
}

func (db *modelDB) Page(_ context.Context, req fetch.Request) (p fetch.Page, err error) {
	read := func(records []*record) (rows []*queue.Row) {
		for _, r := range records {
			found := db.read(r, req.Blockable...)
			if found.State == queue.Pending && len(found.BlockedFor) < len(req.Readers) && int64(len(r.payload)) <= fetch.BytesPerRow(req.Limit, req.MaxBytes) {
				found.Payload = db.payload(r, req.Readers...)
			}
			rows = append(rows, found)
		}
		return rows
	}
	late := db.visible(req.Gaps...)
	p.Rows = read(firstOf(db.visible(req.Spans...), req.Limit))
	after, _, tail := req.Tail()
	if tail {
		return fetch.TailPage(append(read(late), p.Rows...), after), nil
	}
	for _, r := range late {
		if !db.inOtherPartition(r.key) {
			p.LateIDs = append(p.LateIDs, r.id)
		}
	}
	return p, nil
}

func (db *modelDB) ByID(
	_ context.Context, readers []roster.Subscriber, ids []int64, maxBytes int,
) (rows []*queue.Row, err error) {
	names := (&roster.Program{Subscribers: readers}).Names()
	for _, id := range ids {
		for _, r := range db.visible(idrange.Span{First: id, Last: id}) {
			found := db.read(r, names...)
			if found.State == queue.Pending && maxBytes > 0 {
				found.Payload = db.payload(r, readers...)
			}
			found.MarkedFor = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return r.bits&db.bit(name) == 0 })
			maxBytes -= len(r.payload)
			rows = append(rows, found)
		}
	}
	return rows, nil
}

func firstOf[T any](list []T, n int) []T { return list[:min(n, len(list))] }

func (db *modelDB) Reload(
	_ context.Context,
	s roster.Subscriber,
	lanes []queue.Reload,
	perLane, maxBytes int,
) ([]fetch.Reloaded, error) {
	results := make([]fetch.Reloaded, len(lanes))
	for i, l := range lanes {
		bytes := 0
		scanned := 0
		last := db.lastToReload(s.Name, l)
		for _, r := range db.records {
			if r.key != l.Key || r.id < l.From || r.id > last || len(results[i].Rows) == perLane {
				continue
			}
			scanned++
			if found := db.undelivered(s.Name, r); found != nil {
				if found.State <= queue.Due && bytes < maxBytes {
					found.Payload = db.payload(r, s)
				}
				bytes += len(r.payload)
				results[i].Rows = append(results[i].Rows, found)
			}
			if scanned == perLane+db.limit(2) && len(results[i].Rows) < perLane {
				results[i].Rows = append(results[i].Rows, &queue.Row{
					ID:        min(r.id, math.MaxInt64-1) + 1,
					Aggregate: l.Key,
					State:     queue.Continuation,
				})
				break
			}
		}
		results[i].Blocked = len(results[i].Rows) > 0 && db.blocked(s.Name, l.Key, l.From)
		if len(results[i].Rows) > 0 {
			results[i].Blocker = l.From
		}
		if results[i].Blocked {
			results[i].Blocker = db.firstBlocker(s.Name, l.Key).id
		}
	}
	return results, nil
}

// lastToReload returns the highest id that a reload may read. If the first event that blocks the
// aggregate is a retry, the reload stops there. Otherwise there is no limit.
func (db *modelDB) lastToReload(subscriber string, l queue.Reload) int64 {
	first := db.firstBlocker(subscriber, l.Key)
	if first == nil || first.id < l.From || db.undelivered(subscriber, db.record(first.id)).State == queue.Pending {
		return math.MaxInt64
	}
	return first.id
}

// undelivered returns r as a reload would read it, or nil if the subscriber is done with r.
func (db *modelDB) undelivered(subscriber string, r *record) *queue.Row {
	found := db.read(r)
	d := db.findOwed(r.id, subscriber)
	found.Marked = db.marked(r, subscriber)
	found.Owed = d.live()
	found.PublishedAt = queue.Never
	switch {
	case !found.Owed && found.Marked:
		return nil
	case !found.Owed:
		return found
	case d.onward || d.retryAt > db.now:
		found.State = queue.Waiting
	case d.failed:
		found.State = queue.Due
	default:
		found.State = queue.Pending
	}
	found.RetryCount = d.retryCount
	return found
}

func (db *modelDB) Due(
	_ context.Context, subscriber string, at *readplan.Retries, known queue.Known, limit int,
) (d readplan.DuePage, err error) {
	var next nextRetry
	for _, o := range db.owed {
		switch {
		case o.subscriber != subscriber:
		case o.retryAt == deadLetter:
			d.HasDead = true
		case o.retryAt > db.now:
			next.add(db, o.key, o.retryAt)
		case db.after(at, o):
			d.Rows = append(d.Rows, readplan.Due{ID: o.id, Aggregate: o.key, At: timestamp(o.retryAt), Replayed: !o.failed})
		}
	}
	slices.SortStableFunc(d.Rows, func(a, b readplan.Due) int { return a.At.Time.Compare(b.At.Time) })
	page := firstOf(d.Rows, limit)
	d.Rows = nil
	for i, r := range page {
		seen := at.SeenUntil.Valid && !queue.MomentOf(at.SeenUntil).Before(queue.MomentOf(r.At))
		needless := db.inOtherPartition(r.Aggregate) || knows(known, r.Aggregate, r.ID) || db.blocked(subscriber, r.Aggregate, r.ID)
		if (seen && needless || at.SkipsReplays && r.Replayed) && i < len(page)-1 {
			d.Omitted++
		} else {
			d.Rows = append(d.Rows, r)
		}
	}
	d.NextIn, d.HasWaiting = next.in(db)
	return d, nil
}

// nextRetry tracks the earliest retry in this worker's partitions. If there is none, it falls back
// on the latest retry in the other partitions.
type nextRetry struct{ mine, others int64 }

func (n *nextRetry) add(db *modelDB, key queue.Aggregate, at int64) {
	switch {
	case db.inOtherPartition(key):
		n.others = max(n.others, at)
	case n.mine == 0 || at < n.mine:
		n.mine = at
	}
}

func (n *nextRetry) in(db *modelDB) (time.Duration, bool) {
	at := cmp.Or(n.mine, n.others)
	return time.Duration(max(0, at-db.now)) * time.Microsecond, at != 0
}

// after reports whether r sorts after the position of the retry scan.
func (db *modelDB) after(at *readplan.Retries, r *owedRow) bool {
	if at.AfterTime.InfinityModifier == pgtype.NegativeInfinity {
		return true
	}
	position := at.AfterTime.Time.UnixMicro()
	return r.retryAt > position || (r.retryAt == position && r.id > at.AfterID)
}

func (db *modelDB) holders() (names []string) {
	for _, tx := range db.open {
		names = append(names, tx.name)
	}
	return names
}

func (db *modelDB) Sequence(context.Context) (fetch.Sequence, error) {
	return fetch.Sequence{LastValue: db.lastValue, Holders: db.holders()}, nil
}

// Transactions uses each transaction's name as its xid.
func (db *modelDB) Transactions(_ context.Context, holders []string) (map[string]string, error) {
	xids := map[string]string{}
	for _, name := range holders {
		if slices.Contains(db.holders(), name) {
			xids[name] = name
		}
	}
	return xids, nil
}

func (db *modelDB) Ended(_ context.Context, xids []string) (ended []string, err error) {
	for _, xid := range xids {
		if !slices.Contains(db.holders(), xid) {
			ended = append(ended, xid)
		}
	}
	return ended, nil
}

// lossOf models [settle.FindLost] for one row. It returns 0 if the row is intact.
func (db *modelDB) lossOf(r *queue.Row) settle.Loss {
	switch stored := db.record(r.ID); {
	case db.failovers+db.erasures == 0:
	case stored == nil:
		return settle.Deleted
	case stored.occurredAt != r.OccurredAt.Time.UnixMicro():
		return settle.Reissued
	}
	return 0
}

// settle writes outcomes as [settle.Store] does, including the WHERE conditions of its statements.
func (db *modelDB) settle(batch []queue.Outcome) []queue.Settlement {
	if len(batch) == 0 {
		return nil
	}
	lost := map[*queue.Row]settle.Loss{}
	for _, o := range batch {
		lost[o.Row] = db.lossOf(o.Row)
	}
	m := settle.PlanWrites(batch, settle.Rules{Subscribers: db.program.Names(), Lost: lost})
	m.Owed = db.settleOwed(m.Settle)
	return m.Settlements(time.Now())
}

func timestamp(us int64) pgtype.Timestamptz {
	if us == deadLetter {
		return pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.Infinity}
	}
	return pgtype.Timestamptz{Valid: true, Time: time.UnixMicro(us)}
}

func (db *modelDB) SetPartitions(mine partition.Set) { db.others = partition.All.Without(mine) }

func (db *modelDB) MakeDue(context.Context, string, int) (int64, error) { return 0, nil }
