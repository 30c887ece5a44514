package roster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const (
	named   = "shop"
	unnamed = ""
)

var groupNumbers = map[string]int16{named: 1, "crm": 2}

// fixture is an outbox in which a test deploys releases, in the notation of testdata. The test does
// the work of the publishers and of the fetch loop itself. Event ids begin at 1.
type fixture struct {
	*testing.T
	db    *pgtest.DB
	conn  *pgx.Conn
	wire  *wire
	group string // of the releases and subscribers that the methods name
	logs  logs   // of the last operation
}

// story is a subtest that begins with an empty outbox.
type story struct {
	name, group string
	play        func(f *fixture)
}

// playStories uses one database and session for all stories, because those cost more than a story.
func playStories(t *testing.T, stories []story) {
	d := pgtest.Database(t)
	conn, w := connect(t, d)
	for _, s := range stories {
		t.Run(s.name, func(t *testing.T) {
			f := &fixture{T: t, db: d, conn: conn, wire: w, group: s.group}
			f.empty()
			s.play(f)
		})
	}
}

// empty deletes all rows, without the triggers that protect undelivered events.
func (f *fixture) empty() {
	f.wire.fails = nil
	f.wire.reset()
	f.exec(`RESET ROLE; SET LOCAL session_replication_role = replica;
		DELETE FROM events.outbox; DELETE FROM events.outbox_subscriber; DELETE FROM events.outbox_group;
		DELETE FROM events.outbox_mark; DELETE FROM events.outbox_owed; DELETE FROM events.outbox_receipt;
		DELETE FROM events.outbox_period; DELETE FROM events.outbox_subscription; DELETE FROM events.outbox_action;
		DELETE FROM events.outbox_attempt;
		UPDATE events.outbox_meta SET adopted_up_to = NULL;
		INSERT INTO events.outbox_group (name, number) VALUES ('shop', 1), ('crm', 2);
		SELECT setval('events.outbox_id_seq', 1, false), pg_advisory_unlock_all()`)
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatalf("error = %v, want none", err)
	}
}

func (f *fixture) exec(sql string, args ...any) {
	f.Helper()
	_, err := f.conn.Exec(f.Context(), sql, args...)
	f.must(err)
}

// query returns the text of all rows, separated by semicolons.
func (f *fixture) query(sql string) string {
	f.Helper()
	rows, _ := f.conn.Query(f.Context(), sql)
	list, err := pgx.CollectRows(rows, pgx.RowTo[string])
	f.must(err)
	return strings.Join(list, "; ")
}

// revoke continues the story as a worker's role that lacks a privilege.
func (f *fixture) revoke(privilege string) {
	role, _ := f.db.AsWorker(f)
	f.exec(fmt.Sprintf("REVOKE %s FROM %s; SET ROLE %[2]s", privilege, role))
}

type option func(*Registrar)

func hooked(r *Registrar)   { r.Hooked = true }
func beginNow(r *Registrar) { r.BeginNow = true }

// pagesOfTwo makes it seem that a page of eight rows has timed out.
func pagesOfTwo(r *Registrar) {
	r.pageSize.Next(8)
	r.pageSize.Record(context.DeadlineExceeded)
}

func (f *fixture) worker(release string, options ...option) *Registrar {
	r := &Registrar{Program: *programOf(f.group, release), Sequence: "events.outbox_id_seq"}
	r.Log = zerolog.New(&f.logs)
	for _, apply := range options {
		apply(r)
	}
	return r
}

func (f *fixture) beginOperation() {
	f.logs.Reset()
	f.wire.reset()
}

func (f *fixture) register(r *Registrar) (registration int64, err error) {
	f.beginOperation()
	return r.Register(f.Context(), f.conn, groupNumbers[r.Group])
}

func (f *fixture) takeOver(r *Registrar) (registration int64) {
	f.Helper()
	registration, err := f.register(r)
	f.must(err)
	return registration
}

func (f *fixture) deploy(release string, options ...option) (registration int64) {
	f.Helper()
	return f.takeOver(f.worker(release, options...))
}

// deployIn deploys a release of another group.
func (f *fixture) deployIn(group, release string) {
	f.Helper()
	f.deploy("", func(r *Registrar) { r.Program = *programOf(group, release) })
}

func (f *fixture) standBy(release string, options ...option) {
	f.Helper()
	f.beginOperation()
	f.must(f.worker(release, options...).StandBy(f.Context(), f.conn))
}

// edit makes an operator's change.
func (f *fixture) edit(do func(Editor) error) error {
	f.beginOperation()
	return withRosterLock(f.Context(), f.conn, func(_ pgx.Tx, q *eventsdb.Queries) error {
		return do(Editor{Queries: q, PageSize: 100})
	})
}

func (f *fixture) rename(name, newName string) error {
	return f.edit(func(e Editor) error { return e.Rename(f.Context(), f.group, f.stored(name), f.stored(newName)) })
}

func (f *fixture) stored(name string) string { return groups.Stored(f.group, name) }

// publish adds one event for each word, all of the same aggregate.
func (f *fixture) publish(types string) {
	f.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', md5('1')::uuid, unnest($1::text[]), '{}'`, strings.Fields(types))
}

// process records that the subscriber has handled the events, or has skipped their types.
func (f *fixture) process(name string, ids ...int64) {
	p := eventsdb.MarkEventsParams{Subscriber: f.stored(name), Ids: ids, Finished: ids}
	f.must(eventsdb.New(f.conn).MarkEvents(f.Context(), p))
}

func (f *fixture) stamp(ids ...int64) {
	f.exec("UPDATE events.outbox SET published_at = now() WHERE id = ANY ($1)", ids)
}

// nextAttempt is a value of next_retry_at.
type nextAttempt string

const (
	retry nextAttempt = "3000-01-01"
	dead  nextAttempt = "infinity"
)

// fail records failures as owed rows. The empty name means that the events had no subscriber.
func (f *fixture) fail(name string, next nextAttempt, ids ...int64) {
	if name != "" {
		f.process(name, ids...)
	}
	f.exec(`INSERT INTO events.outbox_owed SELECT id, $1, aggregate_type, aggregate_id, false, 3, 'refused', $2
		FROM events.outbox WHERE id = ANY ($3)`, f.stored(name), string(next), ids)
}

// readRows makes row readers of the unnamed group's active subscribers, as a worker of schema 28
// does.
func (f *fixture) readRows() {
	f.exec("UPDATE events.outbox_subscriber SET since = 'infinity' WHERE group_name = '' AND missing_since IS NULL")
}

// failRow records a row failure, whose count and error tell the event's id.
func (f *fixture) failRow(next nextAttempt, id int64) {
	f.exec(`UPDATE events.outbox SET last_error = 'error-' || id, next_retry_at = $1,
		retry_count = id + CASE WHEN isfinite($1::timestamptz) THEN 0 ELSE 10 END WHERE id = $2`, string(next), id)
}

// replay asks for the event and all later ones again, as an operator does.
func (f *fixture) replay(name string, id int64) {
	f.exec(`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, request)
		SELECT id, $1, aggregate_type, aggregate_id, true, gen_random_uuid() FROM events.outbox WHERE id = $2`, f.stored(name), id)
}

// commitReceipt leaves what a worker leaves if it is killed after a transactional handler's commit.
func (f *fixture) commitReceipt(name string, id int64) {
	f.exec("INSERT INTO events.outbox_receipt VALUES ($1, $2)", id, f.stored(name))
}

func (f *fixture) addOwnPoller() {
	f.exec("INSERT INTO events.outbox_subscriber (name) VALUES ($1)", groups.OwnPoller)
}

// undelivered lists each subscriber with its undelivered events, as 07_progress.sql defines them. A
// bare id is left to the normal fetch. An owed row is due, a retry, dead, or a replay. The LIMIT
// keeps the estimated cost below the threshold for JIT compilation.
const undelivered = `
	SELECT concat(replace(s.name, 'shop/', ''),
		CASE WHEN s.missing_since IS NOT NULL THEN ' (missing)' WHEN s.walked IS NOT NULL THEN ' (backfill)' END, ':', (
		SELECT string_agg(concat(' ', e.id, CASE
			WHEN o.onward THEN '=replay'
			WHEN o.next_retry_at = 'infinity' THEN '=dead'
			WHEN o.next_retry_at > now() THEN '=retry'
			WHEN o.next_retry_at IS NOT NULL THEN '=due'
			WHEN e.next_retry_at IS NOT NULL AND s.since = 'infinity' THEN '=row-failure' END), '' ORDER BY e.id)
		FROM events.outbox e
		LEFT JOIN events.outbox_owed o ON o.outbox_id = e.id AND o.subscriber = s.name
		WHERE o.outbox_id IS NOT NULL
			OR e.event_type LIKE ANY (s.patterns) AND COALESCE(e.published_at, 'infinity') >= s.since
			AND (s.since = 'infinity' OR e.id <@ events.outbox_checkpoint(s.name))
			AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))))
	FROM events.outbox_subscriber s ORDER BY s.name COLLATE "C" LIMIT 10`

func (f *fixture) wantUndelivered(want string) {
	f.Helper()
	if got := f.query(undelivered); got != want {
		f.Errorf("undelivered events = %q, want %q", got, want)
	}
}

func (f *fixture) wantRows(sql, want string) {
	f.Helper()
	if got := f.query(sql); got != want {
		f.Errorf("%s = %q, want %q", sql, got, want)
	}
}

// wantNoStatement checks the last operation.
func (f *fixture) wantNoStatement(name, why string) {
	f.Helper()
	if slices.Contains(f.wire.statements, name) {
		f.Errorf("statements = %v, want no %s: %s", f.wire.statements, name, why)
	}
}

func (f *fixture) wantLogs(want ...string) {
	f.Helper()
	f.logs.want(f.T, want...)
}

type logs struct{ bytes.Buffer }

// want checks all lines. Each is given as its event and some fields: "events_claimed events:2".
func (l *logs) want(t *testing.T, want ...string) {
	t.Helper()
	unquoted := strings.NewReplacer(`\"`, "", `"`, "").Replace(l.String())
	got := slices.Collect(strings.Lines(unquoted))
	matches := func(line, words string) bool {
		return !slices.ContainsFunc(strings.Fields(words), func(word string) bool { return !strings.Contains(line, word) })
	}
	if !slices.EqualFunc(got, want, matches) {
		t.Errorf("log = %q, want %q", got, want)
	}
}
