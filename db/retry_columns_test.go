package db_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const (
	deadCount = 10 // the retry_count from which the specification counts a dead letter
	never     = -1 // the due time of a dead letter
)

// retryColumns holds the retry columns of an event or an owed row. A zero Error or Due is NULL.
type retryColumns struct {
	Count int
	Error string
	Due   int // in seconds since 1970, or never
}

// sql returns the values of retry_count, last_error and next_retry_at.
func (c retryColumns) sql() string {
	if c.Due == never {
		return fmt.Sprintf("%d, NULLIF('%s', ''), 'infinity'", c.Count, c.Error)
	}
	return fmt.Sprintf("%d, NULLIF('%s', ''), to_timestamp(%d)", c.Count, c.Error, c.Due)
}

// eventRow is the part of an event's row that the specification's queries read.
type eventRow struct {
	retryColumns
	Published bool
}

// modelEvent is what the database should hold for one event.
type modelEvent struct {
	id   int64
	row  eventRow
	owed map[string]retryColumns
}

// mirror makes the row show the worst failure: a dead letter before a retry, then the highest
// count, the earliest time and the first name.
func (e *modelEvent) mirror() {
	e.row.Due = 0
	failing := slices.DeleteFunc(slices.Sorted(maps.Keys(e.owed)), func(name string) bool { return e.owed[name].Count == 0 })
	if len(failing) == 0 {
		return
	}
	worst := e.owed[slices.MinFunc(failing, func(x, y string) int {
		a := e.owed[x]
		b := e.owed[y]
		return cmp.Or(cmp.Compare(min(a.Due, 0), min(b.Due, 0)), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Due, b.Due))
	})]
	count := min(worst.Count, deadCount-1)
	if worst.Due == never {
		count = max(worst.Count, deadCount)
	}
	e.row.retryColumns = retryColumns{max(e.row.Count, count), worst.Error, worst.Due}
}

// maxAttempts has the subscribers of [columnsModel], with their limits.
var maxAttempts = map[string]int{search: 3, crm: 10, mail: 20}

// columnsModel applies each action to the database and to its own events.
type columnsModel struct {
	tx        pgx.Tx
	events    []*modelEvent
	rowReader bool // whether the service's own poller is registered
}

func (m *columnsModel) exec(t *rapid.T, sql string) {
	t.Log(sql)
	expect.NoError(t, ignored(m.tx.Exec(t.Context(), sql)))
}

func (m *columnsModel) anyEvent(t *rapid.T) *modelEvent {
	return m.events[rapid.IntRange(0, len(m.events)-1).Draw(t, "event")]
}

func anySubscriber(t *rapid.T) string {
	return rapid.SampledFrom(slices.Sorted(maps.Keys(maxAttempts))).Draw(t, "subscriber")
}

// anyDue draws from few times, so that failures tie.
func anyDue(t *rapid.T) int { return rapid.IntRange(1, 3).Draw(t, "due") }

// owe inserts or updates an owed row.
func (m *columnsModel) owe(t *rapid.T, name string, c retryColumns) {
	e := m.anyEvent(t)
	m.exec(t, fmt.Sprintf(`INSERT INTO events.outbox_owed
			(outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, '%s', aggregate_type, aggregate_id, false, %s FROM events.outbox WHERE id = %d
		ON CONFLICT (outbox_id, subscriber) DO UPDATE SET (retry_count, last_error, next_retry_at) = (%[2]s)`, name, c.sql(), e.id))
	e.owed[name] = c
}

func (m *columnsModel) fail(t *rapid.T) {
	name := anySubscriber(t)
	count := rapid.IntRange(1, maxAttempts[name]-1).Draw(t, "count")
	m.owe(t, name, retryColumns{count, fmt.Sprint(name, " fails ", count), anyDue(t)})
}

// die records a dead letter. A permanent error makes one before the last attempt.
func (m *columnsModel) die(t *rapid.T) {
	name := anySubscriber(t)
	count := rapid.SampledFrom([]int{maxAttempts[name], 1}).Draw(t, "count")
	m.owe(t, name, retryColumns{count, fmt.Sprint(name, " dies ", count), never})
}

func (m *columnsModel) resend(t *rapid.T) {
	m.owe(t, anySubscriber(t), retryColumns{Due: anyDue(t)})
}

// end deletes an owed row, as a success or a discard does.
func (m *columnsModel) end(t *rapid.T) {
	e := m.anyEvent(t)
	if len(e.owed) == 0 {
		t.Skip("nothing is owed")
	}
	name := rapid.SampledFrom(slices.Sorted(maps.Keys(e.owed))).Draw(t, "subscriber")
	m.exec(t, fmt.Sprint(owesNothing(name), " AND outbox_id = ", e.id))
	delete(e.owed, name)
}

// stamp offers an event, which every subscriber has marked, to the query Stamp.
func (m *columnsModel) stamp(t *rapid.T) {
	e := m.anyEvent(t)
	expect.NoError(t, ignored(eventsdb.New(m.tx).Stamp(t.Context(), eventsdb.StampParams{GroupName: "shop", FromID: e.id, ToID: e.id})))
	e.row.Published = e.row.Published || !m.rowReader && len(e.owed) == 0
}

// poll records an attempt of the service's own poller, which knows only the event's row.
func (m *columnsModel) poll(t *rapid.T) {
	e := m.anyEvent(t)
	if !m.rowReader || e.row.Published || e.row.Count >= deadCount {
		t.Skip("the poller does not fetch the event")
	}
	count := rapid.SampledFrom([]int{e.row.Count + 1, deadCount, 0}).Draw(t, "count")
	if count == 0 {
		m.exec(t, eventHas(e.id, isPublished))
		e.row.Published = true
		return
	}
	e.row.retryColumns = retryColumns{count, "the poller fails", anyDue(t)}
	m.exec(t, eventHas(e.id, "(retry_count, last_error, next_retry_at) = ("+e.row.sql()+")"))
}

// handOver registers the service's own poller, or retires it. That poller takes every event with
// ten failures for dead.
func (m *columnsModel) handOver(t *rapid.T) {
	m.rowReader = !m.rowReader
	if m.rowReader {
		m.exec(t, pollerRuns)
	} else {
		m.exec(t, forget(ownPoller))
	}
	for _, e := range m.events {
		_, isAdopted := e.owed[ownPoller]
		switch {
		case e.row.Published:
		case isAdopted:
			delete(e.owed, ownPoller) // the row alone keeps it dead
		case m.rowReader:
			e.row.Due = 0
		case e.row.Count >= deadCount:
			e.owed[ownPoller] = retryColumns{e.row.Count, e.row.Error, never}
		}
	}
}

func (m *columnsModel) check(t *rapid.T) {
	for _, e := range m.events {
		if !m.rowReader && !e.row.Published {
			e.mirror()
		}
		var row eventRow
		var owing []string
		expect.NoError(t, m.tx.QueryRow(t.Context(), `SELECT retry_count, COALESCE(last_error, ''),
				CASE next_retry_at WHEN 'infinity' THEN $2 ELSE COALESCE(extract(epoch FROM next_retry_at)::int, 0) END,
				published_at IS NOT NULL,
				ARRAY(SELECT subscriber FROM events.outbox_owed WHERE outbox_id = id ORDER BY subscriber COLLATE "C")
			FROM events.outbox WHERE id = $1`, e.id, never).Scan(&row.Count, &row.Error, &row.Due, &row.Published, &owing))
		expect.MustEqual(t, fmt.Sprint("the row of event ", e.id), row, e.row)
		expect.List(t, fmt.Sprint("the owed rows of event ", e.id), owing, slices.Sorted(maps.Keys(e.owed)))
	}
}

// An unpublished event's row shows its worst failure, unless a row reader owns the columns.
func TestRetryColumnsFollowTheModel(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, subscribes(crm), subscribes(search))
	for name := range maxAttempts {
		exec(t, d.Pool, hasMarked(name, theEvent), hasMarked(name, laterEvent))
	}
	rapid.Check(t, func(t *rapid.T) {
		tx, err := d.Pool.Begin(t.Context())
		expect.NoError(t, err)
		defer func() { _ = tx.Rollback(context.Background()) }()
		m := &columnsModel{tx: tx}
		for _, id := range []int64{theEvent, laterEvent} {
			m.events = append(m.events, &modelEvent{id: id, owed: map[string]retryColumns{}})
		}
		t.Repeat(map[string]func(*rapid.T){
			"": m.check, "fail": m.fail, "die": m.die, "resend": m.resend, "end": m.end,
			"stamp": m.stamp, "poll": m.poll, "hand over": m.handOver,
		})
	})
}

// wantColumns checks an event's retry columns, in the form "dead 10 (old)" or "clear 0".
func wantColumns(t *testing.T, db eventsdb.DBTX, id int64, want string) {
	t.Helper()
	got := value[string](t, db, `SELECT
		CASE WHEN next_retry_at IS NULL THEN 'clear' WHEN next_retry_at = 'infinity' THEN 'dead' ELSE 'retry' END
		|| ' ' || retry_count || COALESCE(' (' || last_error || ')', '') FROM events.outbox WHERE id = $1`, id)
	if got != want {
		t.Errorf("retry columns of event %d = %q, want %q", id, got, want)
	}
}

// awaitLockWait returns once a session of the database waits for a lock.
func awaitLockWait(t *testing.T, d *pgtest.DB) {
	t.Helper()
	eventually(t, "the write must wait for the other transaction", func() bool {
		return value[bool](t, d.Pool, `SELECT EXISTS (
			SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')`)
	})
}

// The service's own poller is not the only row reader: any subscriber can be one, by its `since`.
func TestAdoptedDeadLetterStaysDead(t *testing.T) {
	t.Parallel()
	tx := begin(t, exampleDatabase(t), pollerRuns, eventHas(theEvent, "retry_count = 10, last_error = 'gave up'"),
		owes(mail, laterEvent, retry), subscribes(legacy))
	for range 2 {
		exec(t, tx, forget(ownPoller), subscriberHas(legacy, "since = '-infinity'"))
		wantColumns(t, tx, theEvent, "dead 10 (gave up)")
		wantProgress(t, tx, ownPoller, theEvent, "dead 10 (gave up)")
		wantColumns(t, tx, laterEvent, "retry 2 (old)")

		exec(t, tx, subscriberHas(legacy, "since = 'infinity'"))
		wantColumns(t, tx, theEvent, "dead 10 (gave up)")
		wantProgress(t, tx, ownPoller, theEvent, "")
		wantColumns(t, tx, laterEvent, "clear 2 (old)")
	}
}

// A repair registers the subscribers that it finds in owed rows or bits. It must add no row reader.
func TestRestoreSubscribersKeepsTheMirror(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, owes(mail, theEvent, deadLetter))
	for name, setup := range map[string]given{
		"beside an adopted dead letter":            {owes(ownPoller, laterEvent, deadLetter)},
		"beside a subscriber that is still listed": {subscribes(legacy), hasMarked(legacy, theEvent)},
	} {
		t.Run(name, func(t *testing.T) {
			tx := begin(t, d, setup...)
			expect.NoError(t, eventsdb.New(tx).RestoreSubscribers(t.Context()))
			expect.Equal(t, "row readers", value[int](t, tx, "SELECT count(*) FROM events.outbox_subscriber WHERE since = 'infinity'"), 0)
			wantColumns(t, tx, theEvent, "dead 10 (old)")
		})
	}
}

// The later of two writers waits for the earlier one, and mirrors the changes of both.
func TestMirrorShowsConcurrentWriters(t *testing.T) {
	t.Parallel()
	const worse = "retry_count = 5, last_error = 'worse'"
	for _, c := range []struct {
		name          string
		given         given
		first, second string
		want          string
	}{
		{"the first failure is worse", nil, owes(mail, theEvent, worse), owes(crm, theEvent, retry), "retry 5 (worse)"},
		{"the second failure is worse", nil, owes(mail, theEvent, worse), owes(crm, theEvent, deadLetter), "dead 10 (old)"},
		{"the worse failure ends", given{owes(mail, theEvent, worse)}, owesNothing(mail), owes(crm, theEvent, retry), "retry 5 (old)"},
		{"both failures end", given{owes(mail, theEvent, worse), owes(crm, theEvent, retry)}, owesNothing(mail), owesNothing(crm), "clear 5 (old)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := exampleDatabase(t)
			exec(t, d.Pool, append(c.given, subscribes(crm))...)
			first := begin(t, d, c.first)
			written := make(chan error, 1)
			go func() { written <- ignored(d.Pool.Exec(t.Context(), c.second)) }()
			awaitLockWait(t, d)
			exec(t, first, "COMMIT")
			wantSQLState(t, <-written, "", "the first writer has ended")
			wantColumns(t, d.Pool, theEvent, c.want)
		})
	}
}

func TestReplayDoesNotCallTheMirror(t *testing.T) {
	t.Parallel()
	tx := begin(t, exampleDatabase(t), "SET LOCAL track_functions = 'pl'", "UPDATE events.outbox SET "+isPublished,
		hasMarked(mail, earlierEvent), hasMarked(mail, theEvent), hasMarked(mail, laterEvent))
	q := eventsdb.New(tx)
	expect.NoError(t, q.ReplayFrom(t.Context(), eventsdb.ReplayFromParams{
		Subscriber: mail, AggregateTypes: []string{"order"}, FromIds: []int64{earlierEvent},
		AggregateIds: []uuid.UUID{value[uuid.UUID](t, tx, "SELECT aggregate_id FROM events.outbox WHERE id = $1", theEvent)},
	}))
	wantProgress(t, tx, mail, earlierEvent, "marked, replay")
	must(q.ExpandOnward(t.Context(), eventsdb.ExpandOnwardParams{Subscriber: mail, Most: 10}))(t)
	wantProgress(t, tx, mail, theEvent, "marked, resend")
	must(q.Settle(t.Context(), outcome(t, tx, mail, 0, succeeded)))(t)
	wantProgress(t, tx, mail, theEvent, "marked")
	expect.Equal(t, "calls of the mirror for a replay", callsOf(t, tx, "outbox_mirror"), 0)

	exec(t, tx, owes(mail, otherOrder, retry))
	expect.Equal(t, "calls of the mirror for a failure", callsOf(t, tx, "outbox_mirror"), 1)
}

// An update of the mirror for each event would triple the time of a batch.
func TestSettleMirrorsABatchAtOnce(t *testing.T) {
	t.Parallel()
	tx := begin(t, exampleDatabase(t), "SET LOCAL track_functions = 'pl'", register)
	ids := []int64{earlierEvent, theEvent, laterEvent}
	for i, step := range []struct {
		fetched int32
		result  int64
		want    string
	}{
		{noOwedRow, failed, "retry 1 (new)"},
		{1, failed, "retry 2 (new)"},
		{2, succeeded, "clear 2 (new)"},
	} {
		p := outcome(t, tx, mail, step.fetched, step.result)
		p.OwedIds = ids
		p.Subscribers = slices.Repeat(p.Subscribers, len(ids))
		p.OldCounts = slices.Repeat(p.OldCounts, len(ids))
		p.NewCounts = slices.Repeat(p.NewCounts, len(ids))
		p.DelaysUs = slices.Repeat(p.DelaysUs, len(ids))
		p.Errors = slices.Repeat(p.Errors, len(ids))
		must(eventsdb.New(tx).Settle(t.Context(), p))(t)
		for _, id := range ids {
			wantColumns(t, tx, id, step.want)
		}
		expect.Equal(t, "calls of the mirror", callsOf(t, tx, "outbox_mirror"), i+1)
	}
}

// One subscriber's new failure equals another one's, so the statement adds no new value.
func TestMirrorFollowsAnUpdateOfSeveralSubscribers(t *testing.T) {
	t.Parallel()
	const later = retry + ", next_retry_at = '2999-01-01'"
	tx := begin(t, exampleDatabase(t), subscribes(crm), owes(mail, theEvent, deadLetter), owes(crm, theEvent, later))
	exec(t, tx, "UPDATE events.outbox_owed SET "+later)
	wantColumns(t, tx, theEvent, "retry 10 (old)")
}

// Once all failures have ended, the statistics show pages without rows. All indexes then look
// equally cheap, but only the primary keys spare the mirror a scan for each event.
func TestMirrorUsesPrimaryKeys(t *testing.T) {
	t.Parallel()
	const (
		publish = "SELECT events.publish('order', i, 'Placed', '{}') FROM generate_series(1, 50) i"
		fail    = `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count)
			SELECT id, 'g/s', aggregate_type, aggregate_id, false, 1 FROM events.outbox`
	)
	conn := pgtest.Database(t).Connect(t)
	exec(t, conn, "INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('g/s', 'g', '-infinity')",
		"BEGIN", publish, fail, "ROLLBACK", "ANALYZE events.outbox, events.outbox_owed", publish, "BEGIN")
	const otherScans = `SELECT sum(pg_stat_get_xact_numscans(indexrelid)) FROM pg_index
		WHERE indrelid IN ('events.outbox'::regclass, 'events.outbox_owed'::regclass) AND NOT indisprimary`
	before := value[int](t, conn, otherScans)
	exec(t, conn, fail, "UPDATE events.outbox_owed SET retry_count = 2", "DELETE FROM events.outbox_owed")
	expect.Equal(t, "scans of other indexes", value[int](t, conn, otherScans)-before, 0)
	wantColumns(t, conn, 100, "clear 2")
}

// callsOf counts the transaction's calls of a function, which track_functions must include.
func callsOf(t *testing.T, tx pgx.Tx, function string) int {
	t.Helper()
	return value[int](t, tx, "SELECT COALESCE(sum(calls), 0) FROM pg_stat_xact_user_functions WHERE funcname = $1", function)
}

var lockTheEvent = fmt.Sprintf("SELECT FROM events.outbox WHERE id = %d FOR NO KEY UPDATE", theEvent)

// A writer that held an owed row while it waits for the event could deadlock with the event's
// holder.
func TestWritersWaitForTheEventFirst(t *testing.T) {
	t.Parallel()
	type write func(context.Context, *eventsdb.Queries, eventsdb.SettleParams) error
	settle := func(ctx context.Context, q *eventsdb.Queries, p eventsdb.SettleParams) error {
		return ignored(q.Settle(ctx, p))
	}
	forgetMail := func(ctx context.Context, q *eventsdb.Queries, _ eventsdb.SettleParams) error {
		return q.ForgetSubscriber(ctx, mail)
	}
	for _, c := range []struct {
		name   string
		write  write
		result int64
		want   string
	}{
		{"Settle of a further failure", settle, failed, "retry 3 (new)"},
		{"Settle of a dead letter", settle, died, "dead 10 (new)"},
		{"Settle of a success", settle, succeeded, "clear 2 (old)"},
		{"ForgetSubscriber", forgetMail, 0, "clear 2 (old)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := exampleDatabase(t)
			exec(t, d.Pool, subscribes(crm), register, hasMarked(mail, theEvent), owes(mail, earlierEvent, retry), owes(mail, theEvent, retry),
				"ALTER FUNCTION events.outbox_settle SET lock_timeout = '1min'") // for a busy machine
			params := outcome(t, d.Pool, mail, 2, c.result)
			holder := begin(t, d, lockTheEvent)
			written := make(chan error, 1)
			go func() { written <- c.write(t.Context(), eventsdb.New(d.Pool), params) }()
			awaitLockWait(t, d)
			for _, table := range []string{"outbox_owed", "outbox_mark"} {
				exec(t, holder, "SELECT FROM events."+table+" FOR UPDATE NOWAIT")
			}
			exec(t, holder, "COMMIT")
			wantSQLState(t, <-written, "", "the event's holder has ended")
			wantColumns(t, d.Pool, theEvent, c.want)
		})
	}
}

// These queries can leave an event for later, so they wait for none and lock none of its owed rows.
func TestOptionalWritersSkipALockedEvent(t *testing.T) {
	t.Parallel()
	both := []int64{theEvent, laterEvent}
	waits := retry + ", next_retry_at = '2999-01-01'"
	retries := given{owes(mail, theEvent, waits), owes(mail, laterEvent, waits)}
	for _, c := range []struct {
		name    string
		given   given
		write   func(*eventsdb.Queries) error
		changed string
	}{
		{"RecallOwed", retries, func(q *eventsdb.Queries) error {
			return q.RecallOwed(t.Context(), eventsdb.RecallOwedParams{Subscriber: mail, Ids: both, RetryCounts: []int32{2, 2}})
		}, "next_retry_at = now()"},
		{"HurryOwed", retries, func(q *eventsdb.Queries) error {
			return ignored(q.HurryOwed(t.Context(), eventsdb.HurryOwedParams{Subscriber: mail, PageSize: 10}))
		}, "next_retry_at = now()"},
		{"MirrorUnclaimed", given{subscriberHas(mail, otherTypes), isUnclaimed(theEvent), isUnclaimed(laterEvent)}, func(q *eventsdb.Queries) error {
			return q.MirrorUnclaimed(t.Context(), eventsdb.MirrorUnclaimedParams{FromID: theEvent, ToID: laterEvent, EventTypes: []string{"Placed"}})
		}, "next_retry_at = 'infinity'"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := exampleDatabase(t)
			exec(t, d.Pool, c.given...)
			holder := begin(t, d, lockTheEvent)
			tx := begin(t, d, "SET LOCAL lock_timeout = '10s'")
			expect.NoError(t, c.write(eventsdb.New(tx)))
			equal(t, "changed events", eventsWhere(t, tx, c.changed), []int64{laterEvent})
			exec(t, holder, fmt.Sprintf("SELECT FROM events.outbox_owed WHERE outbox_id = %d FOR UPDATE NOWAIT", theEvent))
		})
	}
}

// isUnclaimed records that an event has no subscriber. Unlike [owes], it updates no row.
func isUnclaimed(id int64) string {
	return fmt.Sprintf(`INSERT INTO events.outbox_owed
		SELECT id, '', aggregate_type, aggregate_id, false, 1, 'unclaimed', 'infinity' FROM events.outbox WHERE id = %d`, id)
}

// An unclaimed event may only wait for a standby, so it is no dead letter until a worker says so.
func TestUnclaimedEventsAreMirroredOnRequest(t *testing.T) {
	t.Parallel()
	tx := begin(t, exampleDatabase(t), subscriberHas(mail, otherTypes), hasMarked(mail, theEvent), isUnclaimed(theEvent),
		eventHas(laterEvent, "event_type = 'Awaited'"), isUnclaimed(laterEvent))
	q := eventsdb.New(tx)
	stamp := func() eventsdb.StampRow {
		return must(q.Stamp(t.Context(), eventsdb.StampParams{GroupName: "shop", FromID: theEvent, ToID: laterEvent}))(t)
	}
	wantColumns(t, tx, theEvent, "clear 0")
	expect.Items(t, "the types that Stamp reports", stamp().Unclaimed, "Awaited", "Placed")

	expect.NoError(t, q.MirrorUnclaimed(t.Context(), eventsdb.MirrorUnclaimedParams{FromID: theEvent, ToID: laterEvent, EventTypes: []string{"Placed"}}))
	wantColumns(t, tx, theEvent, "dead 10 (unclaimed)")
	wantColumns(t, tx, laterEvent, "clear 0")
	expect.Items(t, "the types that Stamp still reports", stamp().Unclaimed, "Awaited")
	equal(t, "published events", eventsWhere(t, tx, "published_at IS NOT NULL"), nil)
}

func TestOtherWritesDoNotMirrorAnUnclaimedEvent(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	for name, write := range map[string]given{
		"an operator's retry":       {"UPDATE events.outbox_owed SET next_retry_at = next_retry_at"},
		"the end of another's wait": {owes(mail, theEvent, "last_error = 'later'"), owesNothing(mail)},
		"a hand-over":               {pollerRuns, forget(ownPoller)},
	} {
		t.Run(name, func(t *testing.T) {
			tx := begin(t, d, subscriberHas(mail, otherTypes), isUnclaimed(theEvent))
			exec(t, tx, write...)
			looksDead := "retry_count >= 10 OR next_retry_at IS NOT NULL"
			equal(t, "events that look dead", eventsWhere(t, tx, looksDead), nil)
		})
	}
}

// The audit gets an event when it is stamped, so a DELETE must not take the event before that.
func TestDeleteSkipsAnUnauditedEvent(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, hasMarked(mail, theEvent))
	const audits = "UPDATE events.outbox_group SET stamps = true WHERE name = 'shop'"
	for _, c := range []struct {
		name  string
		given given
		want  string
	}{
		{"no group has a hook", nil, "deleted"},
		{"the hook has yet to get it", given{audits}, "unpublished"},
		{"the hook has yet to get a discarded dead letter", given{audits, owes(mail, theEvent, deadLetter), owesNothing(mail)}, "unpublished"},
		{"the hook has got it", given{audits, eventHas(theEvent, isPublished)}, "deleted"},
		{"an erasure does not wait for the hook", given{audits, erasing}, "deleted"},
		{"a mirrored dead letter does not become published", given{owes(mail, theEvent, deadLetter)}, "unpublished"},
	} {
		t.Run(c.name, func(t *testing.T) {
			wantFate(t, begin(t, d, append(c.given, deleteTheEvent)...), c.want)
		})
	}
}
