package migrations_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

const (
	addBilling = `INSERT INTO events.outbox_group VALUES ('billing', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('billing/mail', 'billing', '-infinity');`
	addUnnamed     = "INSERT INTO events.outbox_subscriber (name, since) VALUES ('mail', now() - interval '1 day');"
	addMissing     = addUnnamed + "UPDATE events.outbox_subscriber SET missing_since = now();"
	addScheduled   = "SELECT events.schedule('remind', now() + interval '1 day', 'order', 1, 'Placed');"
	addPublished   = insert + "; UPDATE events.outbox SET published_at = now();"
	addForeignKey  = "CREATE TABLE mine (id BIGINT REFERENCES events.outbox);"
	addFailureView = "CREATE VIEW mine AS TABLE events.outbox_failures;"
	protect        = "UPDATE events.outbox_meta SET production_endpoint = 'ep-production';"
)

func TestRefusedGooseDownChangesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		setup, says string
		step        int // the step that refuses
	}{
		"a group":              {addBilling, "outbox group forget", 16},
		"a missing subscriber": {addMissing, "outbox subscriber forget", 16},
		"a missed event":       {addUnnamed + addPublished, "run a worker", 16},
		"a scheduled event":    {addScheduled, "outbox scheduled list", 17},
		"protect":              {protect, "outbox protect --off", 27},
		"a view of failures":   {addFailureView, "mine", 27},
		"a view of the inbox":  {"CREATE VIEW mine AS TABLE events.outbox_received", "mine", 15},
		"a pending event":      {"SELECT", "undelivered events", 1},
		"a foreign key":        {addForeignKey, "mine", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, c.setup, insert)
			downTo := func(version int) error {
				return withGoose(t, db.URL, scriptOf(t, migrations.FormatGoose, version, migrations.Latest), "down")
			}
			// The second round resumes a Down that was interrupted above the step.
			for range 2 {
				before := contents(t, db)
				for _, version := range []int{0, c.step - 1} {
					assertOneLine(t, downTo(version), c.says)
					assertCatalog(t, before, contents(t, db))
				}
				err := downTo(max(c.step, 12))
				if err != nil {
					t.Fatalf("a range without step %d: got %v, want no error", c.step, err)
				}
			}
		})
	}
}

func TestDownPassesAnUnnamedSubscriberThatLacksNoPublishedEvent(t *testing.T) {
	t.Parallel()
	const markAll = `INSERT INTO events.outbox_mark VALUES ('mail', 0, ~0::bit(1024));`
	for _, useGoose := range []bool{false, true} {
		db := pgtest.Database(t)
		exec(t, db, addUnnamed, addPublished, markAll, insert)
		if useGoose {
			err := withGoose(t, db.URL, scriptOf(t, migrations.FormatGoose, 15, migrations.Latest), "down")
			if err != nil {
				t.Fatalf("got %v, want no error", err)
			}
		} else {
			down(t, db, 15)
		}
		if got := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL"); got != 1 {
			t.Errorf("got %d unpublished events, want 1", got)
		}
	}
}

// Nobody has asked for a worker's record, so it must not block a rollback where the worker made it.
func TestGooseDownBesideARecordedEndpoint(t *testing.T) {
	t.Parallel()
	for server, refused := range map[string]bool{"ep-production": false, "ep-branch": true} {
		for _, format := range []migrations.Format{migrations.FormatGoose, migrations.FormatGooseNew} {
			db := pgtest.Database(t)
			exec(t, db, protect)
			db.SetDefaults(t, "neon.endpoint_id = '"+server+"'")
			err := withGoose(t, db.URL, scriptOf(t, format, 0, migrations.Latest), "down")
			if refused {
				assertOneLine(t, err, "outbox reset-copy")
			} else if err != nil {
				t.Errorf("%s: got %v, want no error", format, err)
			}
		}
	}
}

func TestGooseDownKeepsAnAdoptedTableWithItsDependents(t *testing.T) {
	t.Parallel()
	db := specified(t)
	exec(t, db, addForeignKey, insert)
	up(t, db)
	err := withGoose(t, db.URL, scriptOf(t, migrations.FormatGoose, 0, migrations.Latest), "down")
	if err != nil {
		t.Fatalf("got %v, want no error", err)
	}
}

func TestRefusedDownAllChangesNothing(t *testing.T) {
	t.Parallel()
	for _, dependent := range []string{addForeignKey, addFailureView} {
		db := pgtest.Database(t)
		exec(t, db, addBilling, addScheduled, dependent)
		before := contents(t, db)
		assertOneLine(t, migrations.DownAll(t.Context(), config(t, db)), "mine")
		assertCatalog(t, before, contents(t, db))
	}
}

func TestRefusedStepChangesNothing(t *testing.T) {
	t.Parallel()
	for step, setup := range map[int]string{16: addBilling, 17: addScheduled, 27: protect} {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, setup)
			down(t, db, step)
			before := contents(t, db)
			says := fmt.Sprintf("schema %d would", step-1)
			if setup == protect {
				says = "outbox protect --off"
			} else {
				_, err := migrations.Down(t.Context(), config(t, db))
				assertOneLine(t, err, says)
			}
			assertOneLine(t, withGoose(t, db.URL, filesOf(t, migrations.FormatGoose, step-1, step)[0], "down"), says)
			_, err := db.Pool.Exec(t.Context(), filesOf(t, migrations.FormatPlain, step-1, step)[1])
			assertOneLine(t, err, says)
			assertCatalog(t, before, contents(t, db))
		})
	}
}

func TestDownWarnsThatProtectEnds(t *testing.T) {
	t.Parallel()
	for setup, want := range map[string]int{protect: 1, addBilling: 0} {
		db := pgtest.Database(t)
		exec(t, db, setup)
		ctx, warnings := collectWarnings(t)
		for range migrations.Latest - 25 {
			_, err := migrations.Down(ctx, config(t, db))
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := len(warnings); got != want {
			t.Fatalf("got %d warnings, want %d", got, want)
		}
		for range want {
			assertSays(t, <-warnings, "outbox protect", "ep-production")
		}
	}
}

// drainWith delivers the due events to a subscriber whose handler returns result.
func drainWith(t *testing.T, db *pgtest.DB, eventType string, result error) {
	t.Helper()
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL})
	if err != nil {
		t.Fatal(err)
	}
	err = worker.Subscribe(eventType, "mail", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return result }))
	if err != nil {
		t.Fatal(err)
	}
	_, err = worker.Drain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
}

// giveUpEvents checks that the Down of goose-new refuses, and follows its advice.
func giveUpEvents(t *testing.T, db *pgtest.DB) {
	t.Helper()
	before := contents(t, db)
	err := withGooseNew(t, db.URL, "down")
	assertOneLine(t, err, "undelivered")
	assertCatalog(t, before, contents(t, db))
	exec(t, db, regexp.MustCompile(`TRUNCATE [^;]*;`).FindString(err.Error()))
}

func TestGooseNewKeepsUndeliveredEvents(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]string{
		"no group yet":               insert,
		"pending":                    addBilling + insert,
		"published by another group": addBilling + addPublished,
		"a missing subscriber":       addMissing + addPublished,
		"scheduled":                  addBilling + addScheduled,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, setup)
			giveUpEvents(t, db)
			mustGooseNew(t, db.URL, "down")
		})
	}
	failed := errors.New("no address")
	for name, result := range map[string]error{"delivered": nil, "retrying": failed, "dead": outbox.Undeliverable(failed)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, addPublished, insert) // The subscriber skips the first event.
			drainWith(t, db, "Placed", result)
			if result != nil {
				giveUpEvents(t, db)
			}
			mustGooseNew(t, db.URL, "down")
		})
	}
	t.Run("the backlog of a dropped type", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		drainWith(t, db, "Placed", nil)
		exec(t, db, addPublished)
		drainWith(t, db, "Paid", nil)
		giveUpEvents(t, db)
		mustGooseNew(t, db.URL, "down")
	})
}

func TestGooseNewSeesAConcurrentPublisher(t *testing.T) {
	t.Parallel()
	for name, publish := range map[string]string{"publish": insert, "schedule": addScheduled} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.SetDefaults(t, "default_transaction_isolation = 'repeatable read'")
			publisher := db.Connect(t)
			_, err := publisher.Exec(t.Context(), "BEGIN;"+publish)
			if err != nil {
				t.Fatal(err)
			}
			patient := strings.ReplaceAll(scriptOf(t, migrations.FormatGooseNew, 0, migrations.Latest), "'300ms'", "'1min'")
			result := make(chan error, 1)
			go func() { result <- withGoose(t, db.URL, patient, "down") }()
			eventually(t, db, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
			_, err = publisher.Exec(t.Context(), "COMMIT")
			if err != nil {
				t.Fatal(err)
			}
			assertOneLine(t, <-result, "undelivered")
		})
	}
}
