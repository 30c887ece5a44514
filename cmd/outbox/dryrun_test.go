package main

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestDryRunFailsAsTheWorkerDoes(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for name, more := range map[string][]string{
		"a subscription":     {"--sink-types", "discard=Paid,*"},
		"the admin address":  {"--admin-addr", "not..a..host:9090"},
		"the direct address": {"--listen-url", pgtest.EmptyDatabase(t).URL},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			args := slices.Concat([]string{"run", "--sink", "discard"}, more)
			worker := outboxOn(t, db, args...)
			dry := outboxOn(t, db, append(args, "--dry-run")...)
			if worker.code == cli.ExitOK || dry != worker {
				t.Errorf("the worker ends with %+v, and the dry run with %+v", worker, dry)
			}
		})
	}
	t.Run("the variables of traces", func(t *testing.T) {
		t.Parallel()
		// In a process of its own, because the SDK reads the real environment.
		environ := []string{"DATABASE_URL=" + db.URL, "OTEL_TRACES_EXPORTER=otlp", "OTEL_TRACES_SAMPLER=sometimes"}
		out, err := process(t, environ, "run", "--sink", "discard", "--dry-run").CombinedOutput()
		if err != nil || !strings.Contains(string(out), "unsupported sampler") {
			t.Errorf("%v: %s", err, out)
		}
	})
}

// A worker begins a new namespace only if its role may, and no subscriber has used the lost one.
func TestDryRunWithoutNamespace(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		registered, restricted bool
		starts                 bool
	}{
		"after a reset":         {starts: true},
		"with a subscriber":     {registered: true},
		"without the privilege": {restricted: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			owner := pgtest.Database(t)
			db := owner
			args := []string{"run", "--once", "--group", "mail", "--sink", "discard", "--log-level", "warn"}
			if tt.registered {
				outboxOn(t, db, args...).succeeds(t)
			}
			if tt.restricted {
				var role string
				role, db = owner.AsWorker(t)
				owner.Exec(t, "REVOKE INSERT ON events.outbox_meta FROM "+role)
			}
			owner.Exec(t, "DELETE FROM events.outbox_meta")

			dry := outboxOn(t, db, append(args, "--dry-run")...)
			owner.Exec(t, "DO 'BEGIN ASSERT NOT EXISTS (SELECT FROM events.outbox_meta); END'")
			worker := outboxOn(t, db, args...)
			if dry.code != worker.code || (worker.code == cli.ExitOK) != tt.starts {
				t.Errorf("the worker ends with %+v, and the dry run with %+v", worker, dry)
			}
		})
	}
}

func TestDryRunSaysWhatItDidNotCheck(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a dry run has sent a request") }))
	t.Cleanup(receiver.Close)
	taken := receiver.Listener.Addr().String()
	db.Exec(t, `CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''a dry run has written''; END';
		DO $$ DECLARE name text; BEGIN FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'events' LOOP
			EXECUTE format('CREATE TRIGGER refuse BEFORE INSERT OR UPDATE OR DELETE ON events.%I EXECUTE FUNCTION public.refuse()', name);
		END LOOP; END $$`)

	o := outboxOn(t, db, "run", "--dry-run", "--once", "--group", "mail", "--sink", receiver.URL, "--admin-addr", taken).succeeds(t)
	for _, want := range []string{
		" (not checked)\n  not checked: whether the receiver answers",
		"\nnot checked: whether --admin-addr " + taken + " will be free",
		"\nnot checked: whether another worker of the group",
	} {
		if !strings.Contains(o.stdout, want) {
			t.Errorf("%q lacks %q", o.stdout, want)
		}
	}
}
