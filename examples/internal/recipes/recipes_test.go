package recipes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/tracelog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// followPage takes a page's blocks that contain word. It checks that their Go code is part of file,
// and runs their SQL in a new database.
func followPage(t *testing.T, page, word, file string) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	blocks := slices.DeleteFunc(documented.Blocks(t, "../../../docs/"+page), func(b documented.Block) bool {
		return !strings.Contains(b.Text, word)
	})
	if len(blocks) == 0 {
		t.Fatalf("%s has no code with %s", page, word)
	}
	for _, block := range blocks {
		if block.Language == "sql" {
			db.Exec(t, block.Text)
		} else {
			documented.CheckExcerpt(t, block.Text, file)
		}
	}
	return db
}

// awaitRows waits until from, a table with an optional condition, has want rows.
func awaitRows(t *testing.T, db *pgtest.DB, from string, want int, why string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		var got int
		must(t, db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM "+from).Scan(&got))
		if got != want {
			return fmt.Errorf("%s: got %d rows, want %d: %s", from, got, want, why)
		}
		return nil
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// publishForUsers publishes one event for each of the first $2 users.
const publishForUsers = `SELECT events.publish('user', n, $1, '{"to": "ann"}') FROM generate_series(1, $2) n`

func TestDocumentedPublishOnce(t *testing.T) {
	t.Parallel()
	for winner, endFirst := range map[string]func(pgx.Tx, context.Context) error{
		"first":  pgx.Tx.Commit,
		"second": pgx.Tx.Rollback,
	} {
		t.Run("the "+winner+" of two concurrent publishes commits", func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			db := followPage(t, "publishing.md", "published_keys", "once.go")
			publish := func(key, to string) error {
				return pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
					return publishOnce(ctx, tx, key, ResetRequested.Message(1, Mail{To: to}))
				})
			}
			first, err := db.Connect(t).Begin(ctx)
			must(t, err)
			must(t, publishOnce(ctx, first, "a", ResetRequested.Message(1, Mail{To: "first"})))
			second := make(chan error, 1)
			go func() { second <- publish("a", "second") }()
			awaitRows(t, db, "pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'",
				1, "the second publish waits for the first")
			must(t, endFirst(first, ctx))
			must(t, <-second)

			must(t, publish("a", "third"))
			awaitRows(t, db, "events.outbox", 1, "a repeated key publishes nothing")
			awaitRows(t, db, "events.outbox WHERE payload->'data'->>'to' = '"+winner+"'", 1, "the first commit wins")
			must(t, publish("b", "fourth"))
			awaitRows(t, db, "events.outbox", 2, "another key publishes its event")
		})
	}
}

// TestDocumentedBulk blocks the handlers of a bulk that is larger than a worker reads ahead.
func TestDocumentedBulk(t *testing.T) {
	t.Parallel()
	db := followPage(t, "handlers.md", "NewsletterDue", "bulk.go")
	var newsletters, resets atomic.Int64
	worker, err := outbox.NewWorker(outbox.Config{Pool: db.Pool, Group: "mail"})
	must(t, err)
	err = subscribeMail(worker, func(_ context.Context, e *outbox.Event, _ Mail) error {
		if e.Type == ResetRequested.Type() {
			resets.Add(1)
			return nil
		}
		newsletters.Add(1)
		<-t.Context().Done()
		return nil
	})
	must(t, err)
	pgtest.Run(t, worker)

	db.Exec(t, publishForUsers, NewsletterDue.Type(), 20_000)
	db.Exec(t, publishForUsers, ResetRequested.Type(), 1)
	pgtest.Eventually(t, func() error {
		if resets.Load() != 1 || newsletters.Load() != 2 {
			return fmt.Errorf("got %d resets and %d newsletters, want 1 and 2: the reset overtakes the blocked bulk",
				resets.Load(), newsletters.Load())
		}
		return nil
	})
}

func TestDocumentedTracer(t *testing.T) {
	t.Parallel()
	db := followPage(t, "tracing.md", "DatabaseURL", "tracer.go")
	var mu sync.Mutex
	var traced []string
	record := func(_ context.Context, _ tracelog.LogLevel, kind string, data map[string]any) {
		mu.Lock()
		defer mu.Unlock()
		if sql, ok := data["sql"].(string); ok && kind != "Prepare" {
			traced = append(traced, sql)
		}
	}
	tracer := &tracelog.TraceLog{Logger: tracelog.LoggerFunc(record), LogLevel: tracelog.LogLevelTrace}
	worker, pool, err := connect(t.Context(), db.URL, tracer)
	must(t, err)
	defer pool.Close()
	must(t, ResetRequested.SubscribeTx(worker, "resets", pool,
		func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ Mail) error {
			_, err := tx.Exec(ctx, "SELECT 42")
			return err
		}))

	t.Run("the worker starts, delivers and stops", func(t *testing.T) {
		pgtest.Run(t, worker)
		db.Exec(t, publishForUsers, ResetRequested.Type(), 1)
		awaitRows(t, db, "events.outbox WHERE published_at IS NOT NULL", 1, "the worker delivers the event")
	})

	want := []string{"transaction_isolation", "BEGIN", "events.outbox_complete", "SELECT 42", "commit"}
	if !slices.EqualFunc(traced, want, strings.Contains) {
		t.Errorf("got the statements %q, want only the start's check and the handler's transaction, with %q", traced, want)
	}
}
