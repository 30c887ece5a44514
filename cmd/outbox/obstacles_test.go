package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/pgtest"
)

// cure returns what doctor says to do about the problem whose text has some words.
func cure(t *testing.T, db *pgtest.DB, words string) string {
	t.Helper()
	wrong := examined(t, outboxOn(t, db, "doctor", "-o", "json"))
	i := slices.IndexFunc(wrong, func(f finding) bool { return f.Result == problem && strings.Contains(f.Text, words) })
	if i < 0 {
		t.Fatalf("doctor does not say %q: %+v", words, wrong)
	}
	return wrong[i].Do
}

func TestRowSecurity(t *testing.T) {
	t.Parallel()
	_, db := pgtest.Database(t).AsWorker(t)
	insert(t, db, 1)
	for _, table := range []string{"events.outbox", "events.outbox_meta", "events.outbox_owed"} {
		db.Exec(t, "ALTER TABLE "+table+" ENABLE ROW LEVEL SECURITY")
		cause := "row-level security keeps all rows of " + table + " "
		outboxOn(t, db, "run", "--sink", "discard").fails(t, exitFailure, cause)
		outboxOn(t, db, "run", "--sink", "discard", "--dry-run").fails(t, exitFailure, cause)
		if o := outboxOn(t, db, "status"); !strings.Contains(o.stdout, "Row-level") {
			t.Errorf("status: %+v", o)
		}
		db.Exec(t, "CREATE POLICY tenant ON "+table+" USING (current_setting('app.tenant', true) IS NULL)")
		if o := outboxOn(t, db, "run", "--sink", "discard", "--dry-run"); o.code != exitClean || !strings.Contains(o.stderr, "row_security") {
			t.Errorf("with a policy for some rows: %+v", o)
		}
		db.Exec(t, cure(t, db, "row-level security can keep some rows of "+table+" "))
	}
	w := startWorker(t, db, "--sink", "stdout")
	w.stdout.waitFor(t, lines(1))
	if strings.Contains(w.stderr.String(), "row_security") {
		t.Error(w.stderr)
	}
}

func TestSettingsThatHinder(t *testing.T) {
	t.Parallel()
	role, db := pgtest.Database(t).AsWorker(t)
	for name, value := range map[string]string{"track_activities": "off", "default_transaction_read_only": "on"} {
		db.Exec(t, "ALTER ROLE "+role+" SET "+name+" = "+value)
		if o := outboxOn(t, db, "run", "--sink", "discard", "--dry-run"); !strings.Contains(o.stderr, name) {
			t.Errorf("%s: %+v", name, o)
		}
		db.Exec(t, cure(t, db, name))
		outboxOn(t, db, "run", "--sink", "discard", "--dry-run").succeeds(t)
	}
}

func TestDryRunBehindAPooler(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pooled := db.At(db.Pooled(t))
	outboxOn(t, pooled, "run", "--sink", "discard", "--dry-run").fails(t, exitFailure, "transaction mode", "--listen-url")
	outboxOn(t, pooled, "run", "--sink", "discard", "--dry-run", "--listen-url", db.LikeNeon(t)).succeeds(t)
}
