//go:build unix

package chaos

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/tempdb/aged"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/specified"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
)

// database is a primary and its standby, behind one address.
type database struct {
	primary, standby *temppg.Server
	route            string // a symlink to the folder of the primary's socket
	pool             *pgxpool.Pool

	up         sync.RWMutex // locked while the server is down
	committing sync.RWMutex // read-locked from a COMMIT until its result is in the history
	deleting   sync.Mutex   // held to delete events, or to prevent their deletion
}

// oldEvents is the number of published events that an old outbox starts with.
const oldEvents = 20_000

// newDatabase starts a primary and its standby. If s.old is set, package aged fills the outbox with
// published events, which no subscriber of the run may receive.
func newDatabase(t *testing.T, s *schedule) *database {
	replicating := func(o *temppg.Options) {
		o.Settings = map[string]string{"wal_keep_size": "256MB", "wal_retrieve_retry_interval": "200ms", "log_line_prefix": "%m [%p] %a "}
	}
	d := &database{primary: pgtest.Cluster(t, replicating)}
	d.route = filepath.Join(folderOf(d.primary), "route")
	if err := errors.Join(os.Symlink(".", d.route), migrations.Apply(t.Context(), d.primary.URL("postgres"))); err != nil {
		t.Fatal(err)
	}
	var err error
	d.pool, err = pgxpool.New(t.Context(), d.address("chaos")+" pool_max_conns=16")
	if err != nil {
		t.Fatal(err)
	}
	if s.old {
		err = aged.Fill(t.Context(), d.pool, oldEvents, nil)
		if err != nil {
			t.Fatal(err)
		}
		d.pool.Reset() // the primary stops while the standby is copied
	}
	d.standby = pgtest.Standby(t, d.primary, replicating)
	t.Cleanup(d.pool.Close)
	_, err = d.pool.Exec(t.Context(), `
		CREATE TABLE published (event int PRIMARY KEY);
		CREATE TABLE effect (position serial, subscriber text, event int);
		CREATE TABLE flush ();`+promisedSchema+renumberedSchema+";"+specified.Schema(s.auditor != nil))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func folderOf(s *temppg.Server) string { return filepath.Dir(s.DataDir()) }

func (d *database) address(application string) string {
	return fmt.Sprintf("host=%s port=5432 user=postgres dbname=postgres application_name=%s", d.route, application)
}

func (r *run) exec(sql string, args ...any) {
	_, err := r.db.pool.Exec(r.ctx, sql, args...)
	r.must(err)
}

func column[T any](r *run, pool *pgxpool.Pool, sql string, args ...any) []T {
	rows, _ := pool.Query(r.ctx, sql, args...) // CollectRows returns the error.
	values, err := pgx.CollectRows(rows, pgx.RowTo[T])
	r.must(err)
	return values
}

// whileUp calls do, and prevents a database crash or failover until it returns.
func (r *run) whileUp(do func()) {
	r.db.up.RLock()
	defer r.db.up.RUnlock()
	do()
}

const (
	selectEvents = `SELECT (e.payload->'data'->>'N')::int FROM events.outbox e `

	// unmarkedSQL takes parallel arrays of subscribers and event ids. It returns the zero-based
	// positions of the pairs that the database has not recorded as delivered.
	unmarkedSQL = `
		SELECT c.i - 1 FROM unnest($1::text[], $2::bigint[]) WITH ORDINALITY c (name, id, i)
		JOIN events.outbox e USING (id) JOIN events.outbox_subscriber s USING (name)
		WHERE COALESCE(e.published_at, 'infinity') >= s.since AND NOT EXISTS (
		        SELECT FROM events.outbox_mark m
		        WHERE m.subscriber = s.name AND m.block = e.id >> 10 AND get_bit(m.bits, (e.id & 1023)::int) = 1)
		   OR EXISTS (
		        SELECT FROM events.outbox_owed o
		        WHERE o.subscriber = s.name AND o.aggregate_id = e.aggregate_id AND o.next_retry_at < 'infinity'
		          AND (o.outbox_id = e.id OR o.onward AND o.outbox_id < e.id))`

	// unfinishedSQL selects the events that are queued, or are neither published nor dead.
	unfinishedSQL = selectEvents + `
		WHERE e.published_at IS NULL AND e.next_retry_at IS DISTINCT FROM 'infinity'
		      AND e.id NOT IN (SELECT outbox_id FROM events.outbox_owed)
		   OR e.id IN (SELECT outbox_id FROM events.outbox_owed WHERE next_retry_at < 'infinity')`

	deadSQL = selectEvents + `
		WHERE e.id IN (SELECT outbox_id FROM events.outbox_owed WHERE subscriber = $1 AND next_retry_at = 'infinity')`
)

// noteMarks sets [Call.Marked] on the calls whose event the database has marked. A later fault
// cannot excuse a repeat of those events. It returns the number of accepted calls still unmarked.
func (r *run) noteMarks() (left int) {
	r.db.up.RLock()
	defer r.db.up.RUnlock()
	r.noteMoves()
	idsKnown := r.noteNewIDs()
	var names []string
	var calls []int
	var ids []int64
	r.locked(func() {
		for name, s := range r.history.Subscribers {
			for i, c := range s.Calls {
				if e := r.history.Events[c.Event]; c.Marked == Never && c.To != Never && e.Fate == Committed && (c.From < idsKnown || !ofRaced.have(e.Aggregate)) {
					names = append(names, name)
					calls = append(calls, i)
					ids = append(ids, e.ID)
				}
			}
		}
	})
	unmarked := column[int](r, r.db.pool, unmarkedSQL, names, ids)
	r.exec("INSERT INTO flush DEFAULT VALUES") // This commit also flushes the marks' WAL.
	r.locked(func() {
		for i, name := range names {
			c := &r.history.Subscribers[name].Calls[calls[i]]
			if !slices.Contains(unmarked, i) {
				c.Marked = min(c.Marked, r.now())
			} else if c.Answer == Accepted {
				left++
			}
		}
	})
	return left
}

// noteFates updates the events' fates from a server that has just started. ofMissing returns the
// new fate of an event that the server does not have.
func (r *run) noteFates(pool *pgxpool.Pool, ofMissing func(Fate) Fate) {
	r.db.committing.Lock()
	defer r.db.committing.Unlock()
	there := column[int](r, pool, "SELECT event FROM published ORDER BY 1")
	r.locked(func() {
		for n := range r.history.Events {
			e := &r.history.Events[n]
			if _, found := slices.BinarySearch(there, n); found {
				e.Fate = Committed
			} else if e.To != Never && e.Fate != RolledBack {
				e.Fate = ofMissing(e.Fate)
			}
		}
	})
}

// archive deletes as many events as it can, first with admin.Archive and then with a plain DELETE.
// If all groups are named, the DELETE also targets unpublished events.
func (r *run) archive() {
	r.db.deleting.Lock()
	defer r.db.deleting.Unlock()
	r.noteRows()
	r.whileUp(func() {
		from := r.now()
		r.despiteLocks(func() error {
			_, err := admin.Archive(r.ctx, r.db.pool, admin.ArchiveOptions{Retention: time.Millisecond, Pause: -1})
			return err
		})
		r.despiteLocks(func() error {
			_, err := r.db.pool.Exec(r.ctx, "DELETE FROM events.outbox WHERE published_at < now() OR $1", r.groups[""] == nil)
			return err
		})
		gone := column[int](r, r.db.pool, "SELECT event FROM published EXCEPT "+selectEvents)
		r.locked(func() {
			for _, n := range gone {
				e := &r.history.Events[n]
				e.Archived = cmp.Or(e.Archived, Span{from, r.now()})
			}
		})
	})
}

// despiteLocks repeats a command that lost a deadlock or waited too long, as an operator would.
func (r *run) despiteLocks(command func() error) {
	r.await("locks", func() bool {
		err := command()
		if failure, ok := errors.AsType[*pgconn.PgError](err); ok && (failure.Code == errtext.DeadlockDetected || failure.Code == errtext.LockNotAvailable) {
			r.note("again after: %v", err)
			return false
		}
		r.must(err)
		return true
	})
}

func (r *run) crash() {
	r.awaitCall(nil)
	r.db.up.Lock()
	defer r.db.up.Unlock()
	end := r.fault(Crash, "")
	r.must(r.db.primary.Halt(r.ctx, temppg.Immediate))
	end()
	r.must(r.db.primary.Resume(r.ctx))
	r.db.pool.Reset()
	r.noteFates(r.db.pool, func(f Fate) Fate { return f })
}

// failover promotes a standby that has not received the latest events, and reuses their ids for new
// events before the workers reconnect. All subscribers have marked some of the lost events. The
// subscribers in busy are still handling other lost events. Those calls return while the database
// is unavailable or, if late is set, after it is back.
func (r *run) failover(busy []string, late bool) {
	promoted, err := pgxpool.New(r.ctx, r.db.standby.URL("postgres"))
	r.must(err)
	defer promoted.Close()
	end := r.fault(Failover, "")
	written := column[string](r, r.db.pool, "SELECT pg_current_wal_flush_lsn()::text")[0]
	r.await("the standby", func() bool {
		return column[bool](r, promoted, "SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn", written)[0]
	})
	promoted.Reset()
	r.must(r.db.standby.Halt(r.ctx, temppg.Fast))

	// The standby's sequence is up to 32 ids ahead.
	r.must(r.begin(r.db.pool).add(ofFailover, 60).end(Committed))
	r.catchUp(r.subscribers()...)
	var held []func()
	for _, name := range busy {
		held = append(held, r.hold(name, ofFailover))
	}
	release := sync.OnceFunc(func() {
		for _, release := range held {
			release()
		}
	})
	defer release()
	r.must(r.begin(r.db.pool).add(ofFailover, 20).end(Committed))
	for _, name := range busy {
		r.awaitHeld(name, ofFailover)
	}
	lastID := column[int](r, r.db.pool, "SELECT max(id) FROM events.outbox")[0]

	func() {
		r.db.up.Lock()
		defer r.db.up.Unlock()
		r.must(r.db.primary.Halt(r.ctx, temppg.Immediate))
		end()
		r.must(r.db.standby.Resume(r.ctx))
		column[bool](r, promoted, "SELECT pg_promote()")
		r.noteFates(promoted, func(Fate) Fate { return FailedOver })
		r.promiseAgain(promoted)
		for column[int](r, promoted, "SELECT COALESCE(max(id), 0) FROM events.outbox")[0] <= lastID {
			r.must(r.begin(promoted).add(ofFailover, 20).end(Committed))
		}
		if !late {
			release()
		}
		r.db.primary, r.db.standby = r.db.standby, r.db.primary
		r.db.pool.Reset()
		r.must(errors.Join(os.Remove(r.db.route), os.Symlink(folderOf(r.db.primary), r.db.route)))
	}()
	if late {
		r.sleep(2 * time.Second)
	}
}
