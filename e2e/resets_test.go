package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/internal/worker/scheduled"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/poller"
)

// workerMode says what the worker does while its database is reset.
type workerMode string

const (
	keepsRunning    workerMode = "runs"
	isStopped       workerMode = "is stopped"
	startsMeanwhile workerMode = "starts meanwhile"
)

// TestResetsAndRestores checks that no restore meets a row or object of ours, that a repeated event
// keeps its public id, and that a new event arrives at its first attempt with the database's id.
func TestResetsAndRestores(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	kinds := map[string]struct {
		reset    func(*resetRig)
		restores bool // the backup's undelivered event comes again
	}{
		"all tables emptied": {reset: func(r *resetRig) {
			r.emptyTables()
			r.whole()
		}},
		"schema migrated again": {reset: func(r *resetRig) {
			r.exec("DROP SCHEMA events CASCADE")
			r.whole()
			r.migrate()
		}},
		"schema dump": {reset: func(r *resetRig) {
			r.exec("DROP SCHEMA events CASCADE")
			r.restore("--section=pre-data")
			r.halfRestored()
			r.restore("--section=post-data")
		}},
		"restore": {restores: true, reset: func(r *resetRig) {
			r.exec("DROP SCHEMA events CASCADE")
			r.restore("--section=pre-data")
			r.halfRestored()
			r.restoreEntries("TABLE DATA")
			r.halfRestored()
			r.wantNoMove()
			r.restoreEntries("SEQUENCE SET|CONSTRAINT|INDEX")
			r.halfRestored()
			r.restoreEntries("TRIGGER|FK CONSTRAINT")
			r.protect()
		}},
		"parallel restore": {restores: true, reset: func(r *resetRig) {
			r.exec("DROP SCHEMA events CASCADE")
			job := r.db.Connect(r.T) // It restores another table during all stages.
			_, err := job.Exec(r.Context(), "SET application_name = pg_restore; BEGIN")
			r.must(err)
			r.restore("--section=pre-data")
			r.restoreEntries(`(TABLE DATA|CONSTRAINT|INDEX|TRIGGER) events outbox_\w+|SEQUENCE SET`)
			r.halfRestored()
			r.restoreEntries("(TABLE DATA|CONSTRAINT|TRIGGER) events outbox|FK CONSTRAINT")
			r.must(job.Close(r.Context()))
			r.protect()
		}},
		"restore of the events": {restores: true, reset: func(r *resetRig) {
			r.emptyTables()
			r.migrate()
			r.whole()
			if r.worker != nil { // Let it register, or it would put its namespace back.
				r.wantEvent(publish1(r.T, r.db.Pool, newMessage("Placed")))
				eventually(r.T, r.db.Pool, 0, "published_at IS NULL")
			}
			r.exec("DELETE FROM events.outbox_meta")
			r.restore("--single-transaction", "--data-only", "-n", "events", "-t", "outbox", "-t", "outbox_meta")
			r.migrate()
		}},
	}

	// One backup serves all cases. It has a registered worker, and one undelivered event.
	source := newResetRig(t, filepath.Join(t.TempDir(), "dump"), isStopped)
	source.start()
	source.must(source.worker.stop())
	source.exec("ALTER SEQUENCE events.outbox_id_seq RESTART 100")
	backedUp, err := outbox.LookupPublicID(t.Context(), source.db.Pool, publish1(t, source.db.Pool, newMessage("Placed")))
	source.must(err)
	source.db.Client(t, "pg_dump", "-Fc", "-n", "events", "-f", source.dump)

	for name, kind := range kinds {
		for _, mode := range []workerMode{keepsRunning, isStopped, startsMeanwhile} {
			t.Run(fmt.Sprintf("%s, worker %s", name, mode), func(t *testing.T) {
				t.Parallel()
				r := newResetRig(t, source.dump, mode)
				if mode == keepsRunning {
					r.start()
					r.wantEvent(publish1(t, r.db.Pool, newMessage("Placed")))
					eventually(t, r.db.Pool, 1, "published_at IS NOT NULL")
				}
				kind.reset(r)
				id := publish1(t, r.db.Pool, newMessage("Placed"))
				if r.worker == nil {
					r.start()
				}
				if kind.restores {
					if e := receive(t, r.events); e.PublicID != backedUp {
						t.Errorf("event %d has the public id %s, want %s", e.ID, e.PublicID, backedUp)
					}
				}
				r.wantEvent(id)
				eventually(t, r.db.Pool, 0, "published_at IS NULL")
				if len(r.events) > 0 {
					t.Errorf("event %d came twice", receive(t, r.events).ID)
				}
			})
		}
	}
}

// TestTransactionalHandlerWithoutNamespace covers a row that the worker does not put back.
func TestTransactionalHandlerWithoutNamespace(t *testing.T) {
	t.Parallel()
	r := newResetRig(t, "", keepsRunning)
	r.start()
	r.exec("DELETE FROM events.outbox_meta")
	publish1(t, r.db.Pool, newMessage("Placed"))
	receive(t, r.events)
}

type resetRig struct {
	*testing.T
	db     *pgtest.DB
	dump   string
	mode   workerMode
	worker *running // nil until started
	events chan *outbox.Event
}

func newResetRig(t *testing.T, dump string, mode workerMode) *resetRig {
	return &resetRig{T: t, db: pgtest.Database(t), dump: dump, mode: mode, events: make(chan *outbox.Event, 10)}
}

func (r *resetRig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *resetRig) start() {
	r.worker = startWorker(r.T, outbox.Config{DatabaseURL: r.db.URL, Group: "shop", Concurrency: 1, PollInterval: poller.DefaultPollInterval}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "ledger", outbox.TypedTx(appPool(r.T, r.db), func(_ context.Context, _ pgx.Tx, e *outbox.Event, _ map[string]int) error {
			r.events <- e
			return nil
		}))
	})
}

// exec repeats a statement that deadlocks with the worker, as any that locks several tables can.
func (r *resetRig) exec(sql string) {
	r.Helper()
	_, err := r.db.Pool.Exec(r.Context(), sql)
	for errtext.SQLState(err) == errtext.DeadlockDetected {
		_, err = r.db.Pool.Exec(r.Context(), sql)
	}
	r.must(err)
}

func (r *resetRig) emptyTables() {
	r.exec(`DO $$ BEGIN
		EXECUTE (SELECT 'TRUNCATE ' || string_agg('events.' || tablename, ', ') FROM pg_tables WHERE schemaname = 'events');
	END $$`)
}

func (r *resetRig) migrate() { r.must(migrations.Apply(r.Context(), r.db.URL)) }

// protect does what `outbox protect` does, once a running worker has taken the restore for a copy.
func (r *resetRig) protect() {
	r.Helper()
	pgtest.Eventually(r.T, func() error {
		if r.worker != nil && !r.worker.Health().InCopy {
			return fmt.Errorf("the worker does not wait: %+v", r.worker.Health())
		}
		return nil
	})
	q := eventsdb.New(r.db.Pool)
	_, err := q.DeclareProduction(r.Context(), false)
	r.must(err)
	r.must(q.RecordEndpoint(r.Context()))
}

func (r *resetRig) restore(flags ...string) {
	r.Helper()
	r.db.Client(r.T, "pg_restore", append(flags, r.dump)...)
}

// restoreEntries restores the entries of the dump's table of contents that begin with pattern.
func (r *resetRig) restoreEntries(pattern string) {
	r.Helper()
	contents := r.db.Client(r.T, "pg_restore", "--list", r.dump)
	entries := regexp.MustCompile(`(?m)^\d+; \d+ \d+ (`+pattern+`) .*$`).FindAllString(contents, -1)
	list := filepath.Join(r.TempDir(), "list")
	r.must(os.WriteFile(list, []byte(strings.Join(entries, "\n")), 0o600))
	r.restore("--use-list=" + list)
}

// whole marks a moment at which a service can migrate and start.
func (r *resetRig) whole() {
	if r.mode == startsMeanwhile {
		r.migrate()
		r.start()
	}
}

// halfRestored marks a moment at which a running worker must wait, and nothing may start.
func (r *resetRig) halfRestored() {
	r.Helper()
	switch r.mode {
	case keepsRunning:
		pgtest.Eventually(r.T, func() error {
			if h := r.worker.Health(); h.Owner || !strings.Contains(h.Reason, schema.ErrRestoring.Error()) {
				return fmt.Errorf("the worker does not wait: %+v", h)
			}
			return nil
		})
	case startsMeanwhile:
		w, err := outbox.NewWorker(configure(r.T, outbox.Config{DatabaseURL: r.db.URL, Log: zerolog.Nop()}))
		r.must(err)
		ctx, cancel := context.WithTimeout(r.Context(), waitTimeout)
		defer cancel()
		_, archiveErr := admin.Archive(ctx, r.db.Pool, admin.ArchiveOptions{})
		for name, err := range map[string]error{"Archive": archiveErr, "Apply": migrations.Apply(ctx, r.db.URL), "Run": w.Run(ctx)} {
			if err == nil || !strings.Contains(err.Error(), "let the restore finish") {
				r.Errorf("%s: %v", name, err)
			}
		}
	}
}

// wantNoMove covers the moment before a running worker notices the restore.
func (r *resetRig) wantNoMove() {
	r.Helper()
	mover := scheduled.Mover{DB: r.db.Pool}
	_, err := mover.MoveDue(r.Context())
	if !errors.Is(err, schema.ErrRestoring) {
		r.Errorf("move scheduled events: %v", err)
	}
}

func (r *resetRig) wantEvent(id int64) {
	r.Helper()
	e := receive(r.T, r.events)
	want, err := outbox.LookupPublicID(r.Context(), r.db.Pool, id)
	r.must(err)
	if e.PublicID != want || e.Attempt != 1 {
		r.Errorf("got event %d as %s at attempt %d, want %d as %s", e.ID, e.PublicID, e.Attempt, id, want)
	}
}
