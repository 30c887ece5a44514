package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// doctorFindings returns the findings of `outbox doctor` that are not ok, and checks its exit code.
func doctorFindings(t *testing.T, o outcome) (wrong []doctor.Finding) {
	t.Helper()
	var e doctor.Examination
	if err := json.Unmarshal([]byte(o.stdout), &e); err != nil {
		t.Fatalf("%v: %+v", err, o)
	}
	for _, f := range e.Findings {
		if f.Result != doctor.ResultOK {
			wrong = append(wrong, f)
		}
	}
	if bad := e.Count(doctor.ResultProblem) > 0; bad != (o.code == cli.ExitFailure) || !bad && o.code != cli.ExitOK || bad != (o.stderr != "") {
		t.Errorf("exit code %d, %q after %+v", o.code, o.stderr, wrong)
	}
	return wrong
}

// findingOf returns the first finding of a check.
func findingOf(t *testing.T, o outcome, check string) doctor.Finding {
	t.Helper()
	var e doctor.Examination
	err := json.Unmarshal([]byte(o.stdout), &e)
	i := slices.IndexFunc(e.Findings, func(f doctor.Finding) bool { return f.Check == check })
	if err != nil || i < 0 {
		t.Fatalf("no finding of the check %s in %+v: %v", check, o, err)
	}
	return e.Findings[i]
}

func TestDoctor(t *testing.T) {
	t.Parallel()

	t.Run("has a short list of ticks for a healthy database", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		startWorker(t, db, "--sink", "discard")
		text := onTerminal(t, db, 80, "doctor")
		shownLines(t, text, 80)
		for line := range strings.Lines(text) {
			if !strings.HasPrefix(line, "✓ ") {
				t.Errorf("%s", line)
			}
		}
		if n := strings.Count(text, "\n"); n != len(doctor.Checks)+1 {
			t.Errorf("%d lines:\n%s", n, text)
		}
		if wrong := doctorFindings(t, outboxOn(t, db, "doctor", "-o", "json")); len(wrong) > 0 {
			t.Errorf("%+v", wrong)
		}
	})

	t.Run("says what is wrong, and what to do", func(t *testing.T) {
		t.Parallel()
		for name, tt := range map[string]struct {
			sql, want, do string
		}{
			"no worker": {"SELECT", "nobody delivers: no worker is connected", "outbox run"},
			"sequence":  {"ALTER SEQUENCE events.outbox_id_seq CACHE 20", "sessions cache 20 ids at a time", "ALTER SEQUENCE events.outbox_id_seq CACHE 1;"},
			"trigger":   {"DROP TRIGGER outbox_notify ON events.outbox", "trigger outbox_notify of events.outbox is missing", "outbox migrate up"},
			"index":     {"DROP INDEX events.outbox_dead_idx; DROP INDEX events.outbox_aggregate_idx", "index outbox_aggregate_idx of events.outbox is missing, and 1 more", "outbox migrate up"},
			"definer":   {"GRANT EXECUTE ON FUNCTION events.outbox_keep_owed TO PUBLIC", "EXECUTE on function events.outbox_keep_owed() is granted to PUBLIC", "outbox migrate up"},
			"polling":   {"SELECT events.outbox_set_notify('off')", "publishers do not notify", "outbox migrate notify gated"},
			"nothing":   {"DROP SCHEMA events CASCADE", "has no outbox", "outbox migrate up"},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				execSQL(t, db, tt.sql)
				found := false
				for _, f := range doctorFindings(t, outboxOn(t, db, "doctor", "-o", "json")) {
					found = found || f.Result == doctor.ResultProblem && strings.Contains(f.Text, tt.want) && strings.Contains(f.Do, tt.do)
				}
				o := outboxOn(t, db, "doctor")
				if !found || !strings.HasPrefix(o.stdout, "✗ ") || !strings.Contains(o.stdout, tt.want) || !strings.Contains(o.stdout, "    "+tt.do) {
					t.Errorf("no %q, %q in %s", tt.want, tt.do, o.stdout)
				}
			})
		}
	})

	t.Run("tells a missing privilege from a missing schema", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		check := func(address, text, remedy string) {
			t.Helper()
			findings := doctorFindings(t, execute(t, "", []string{"DATABASE_URL=" + address}, "doctor", "-o", "json"))
			for _, f := range findings {
				if strings.HasSuffix(f.Text, text) && f.Do == remedy {
					return
				}
			}
			t.Errorf("findings = %+v, want one that ends in %q, with the remedy %q", findings, text, remedy)
		}
		check(withParameter(t, db.URL, "role", "pg_monitor"), "for what each role needs", "")
		execSQL(t, db, "DROP SCHEMA events CASCADE")
		check(db.URL, "has no outbox", "outbox migrate up")
	})

	t.Run("cannot reach a database", func(t *testing.T) {
		t.Parallel()
		wrong := doctorFindings(t, execute(t, "", []string{nowhere}, "doctor", "-o", "json"))
		if len(wrong) != 1 || !strings.Contains(wrong[0].Text, "cannot reach PostgreSQL at 127.0.0.1:1") || strings.Contains(wrong[0].Text, "sesame") {
			t.Errorf("%+v", wrong)
		}
	})

	t.Run("through a pooler needs the direct address, unless a worker has one", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		pooler := db.Pooled(t)
		pooled := []string{"DATABASE_URL=" + pooler}
		wantProblem := func(o outcome) {
			t.Helper()
			f := findingOf(t, o, "notifications")
			if f.Result != doctor.ResultProblem || !strings.Contains(f.Text, "is a pooler: it passes no notifications") || !strings.Contains(f.Do, "--listen-url") {
				t.Errorf("%+v", f)
			}
		}
		wantProblem(execute(t, "", pooled, "doctor", "-o", "json"))
		startWorker(t, db, "--sink", "discard")
		wantProblem(execute(t, "", pooled, "doctor", "-o", "json", "--listen-url", pooler))
		wrong := doctorFindings(t, execute(t, "", pooled, "doctor", "-o", "json"))
		if len(wrong) != 1 || wrong[0].Result != doctor.ResultNote || !strings.Contains(wrong[0].Text, "not tested") || !strings.Contains(wrong[0].Do, "--listen-url") {
			t.Errorf("%+v", wrong)
		}
		if wrong := doctorFindings(t, execute(t, "", pooled, "doctor", "-o", "json", "--listen-url", db.URL)); len(wrong) != 0 {
			t.Errorf("%+v", wrong)
		}
		other := pgtest.Database(t)
		wrong = doctorFindings(t, execute(t, "", pooled, "doctor", "-o", "json", "--listen-url", other.URL))
		if len(wrong) != 1 || wrong[0].Text != "DATABASE_URL and --listen-url lead to different databases: correct one of them" {
			t.Errorf("%+v", wrong)
		}
	})

	t.Run("sees clocks that differ", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		o := execute(t, "", []string{"DATABASE_URL=" + db.ClockAhead(t, "10 minutes")}, "doctor")
		if !strings.Contains(o.stdout, "this machine's clock is 10m behind the database's") && !strings.Contains(o.stdout, "this machine's clock is 9m behind the database's") {
			t.Errorf("%s", o.stdout)
		}
	})

	t.Run("advises the grant of docs/roles.md to see other roles' sessions", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		_, worker := db.AsWorker(t)
		grant := findingOf(t, outboxOn(t, worker, "doctor", "-o", "json"), "transactions").Do
		role, _, _ := strings.Cut(grant, " TO ")
		if documented := printedSteps(t, "docs/roles.md")["Operator"][1]; !strings.HasPrefix(documented, role+",") {
			t.Errorf("doctor advises %q, and the page %q", grant, documented)
		}
		db.Exec(t, grant)
		if f := findingOf(t, outboxOn(t, worker, "doctor", "-o", "json"), "transactions"); f.Result != doctor.ResultOK {
			t.Errorf("after the grant: %+v", f)
		}
	})

	t.Run("says which privileges a role lacks", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		role := db.Name + `"x`
		execSQL(t, db, fmt.Sprintf(`CREATE ROLE "%s" LOGIN; GRANT USAGE ON SCHEMA events TO "%[1]s"; GRANT SELECT ON events.outbox, events.outbox_meta TO "%[1]s"`, strings.ReplaceAll(role, `"`, `""`)))
		t.Cleanup(func() {
			execSQLDetached(t, db, fmt.Sprintf(`DROP OWNED BY "%s"; DROP ROLE "%[1]s"`, strings.ReplaceAll(role, `"`, `""`)))
		})
		u, err := url.Parse(db.URL)
		if err != nil {
			t.Fatal(err)
		}
		u.User = url.User(role)
		var grant string
		for _, f := range doctorFindings(t, execute(t, "", []string{"DATABASE_URL=" + u.String()}, "doctor", "-o", "json")) {
			if f.Check == "privileges" {
				grant = f.Do
			}
		}
		if !strings.HasPrefix(grant, "GRANT UPDATE (published_at, retry_count, last_error, next_retry_at) ON events.outbox TO") {
			t.Fatalf("%s", grant)
		}
		execSQL(t, db, grant) // The printed GRANT must fix the problem.
		for _, f := range doctorFindings(t, execute(t, "", []string{"DATABASE_URL=" + u.String()}, "doctor", "-o", "json")) {
			if f.Check == "privileges" {
				t.Errorf("%+v", f)
			}
		}
	})
}

func TestDoctorNamesWhatHoldsBackPublishedAt(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const mail = "--group= --sink mail=discard --sink-types mail=Paid"
	advises(t, db, "run --once --sink crm=discard --sink-types crm=Paid "+mail, "drained")
	startWorker(t, db, arguments(mail)...)
	db.Exec(t, "SELECT events.publish('order', 1, 'Paid'), events.publish('order', 2, 'Unwanted')")
	eventually(t, db, true, `SELECT EXISTS (SELECT FROM events.outbox_bit('mail', 1))
		AND EXISTS (SELECT FROM events.outbox_failures WHERE id = 2)`)
	const stamped = "SELECT COALESCE(string_agg(event_type, ' '), '') FROM events.outbox WHERE published_at IS NOT NULL"

	advises(t, db, "doctor", "crm is missing", "outbox subscriber forget crm", "Unwanted", "To ignore a type")
	eventually(t, db, "", stamped)

	advises(t, db, "subscriber forget crm --yes").succeeds(t)
	eventually(t, db, "Paid", stamped)
	advises(t, db, "doctor", "!crm", "Unwanted")
}

func TestDoctorNotesAStricterIsolation(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	startWorker(t, db, "--sink", "discard")
	db.SetDefaults(t, "default_transaction_isolation = serializable")
	if text := outboxOn(t, db, "doctor").succeeds(t).stdout; !strings.Contains(text, "! the default isolation level is serializable") {
		t.Errorf("the doctor says %s", text)
	}
}

// Transactions, slots and sizes are a problem only after a while. Here the limits are low.
func TestDoctorLimits(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	conn := db.Connect(t)
	if _, err := conn.Exec(t.Context(), "SET application_name = 'billing job'; BEGIN; SELECT 1"); err != nil {
		t.Fatal(err)
	}
	insert(t, db, 10)
	execSQL(t, db, "ANALYZE events.outbox")
	target, err := database.Parse(db.URL, "DATABASE_URL")
	if err != nil {
		t.Fatal(err)
	}
	e := doctor.NewExamination(target, doctor.Limits{ActiveTransaction: time.Hour, SlotBytes: 1 << 30, ClockSkew: time.Minute})
	e.Run(t.Context(), doctor.Checks)
	text := e.Text(screen.Screen{Width: 80})
	for _, want := range []string{
		fmt.Sprintf("✗ session %d (billing job) has left a transaction open for ", conn.PgConn().PID()), fmt.Sprintf("\n    SELECT pg_terminate_backend(%d);\n", conn.PgConn().PID()),
		"✗ index outbox_pkey has 16 KiB for 10 entries\n    REINDEX INDEX CONCURRENTLY events.\"outbox_pkey\";\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in %s", want, text)
		}
	}
	for _, f := range e.Findings { // The printed SQL must be valid.
		if f.Check == "indexes" {
			execSQL(t, db, f.Do)
		}
	}
}

// A timeout closes the connection. The checks after it must not fail for that.
func TestDoctorGoesOnAfterALostConnection(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	target, err := database.Parse(db.URL, "DATABASE_URL")
	if err != nil {
		t.Fatal(err)
	}
	e := doctor.NewExamination(target, doctor.DefaultLimits)
	terminate := doctor.Check{Name: "first", Run: func(e *doctor.Examination, ctx context.Context) (string, error) {
		_, err := e.Conn.Exec(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
		return "", err
	}}
	order := doctor.Checks[slices.IndexFunc(doctor.Checks, func(c doctor.Check) bool { return c.Name == "order" })]
	e.Run(t.Context(), []doctor.Check{terminate, order})
	findings := e.Findings[1:] // The first finding says that the database answers.
	if len(findings) != 2 || findings[0].Result != doctor.ResultUnknown || findings[1].Result != doctor.ResultOK {
		t.Errorf("%+v", e.Findings)
	}
}

func TestDoctorNotesOldEvents(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := pgtest.Database(t)
	role, viewer := db.AsRole(t)
	db.Exec(t, grantsOf(t, "viewer", role))
	insert(t, db, 3)
	// Event 1 is pending, and event 2 is a dead letter. Both outlive any retention.
	db.Exec(t, `UPDATE events.outbox SET occurred_at = '2001-01-01';
		UPDATE events.outbox SET published_at = occurred_at WHERE id = 2;
		INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
		INSERT INTO events.outbox_owed (subscriber, outbox_id, aggregate_type, aggregate_id, retry_count, next_retry_at, onward)
		SELECT 'mail', id, aggregate_type, aggregate_id, 10, 'infinity', false FROM events.outbox WHERE id = 2`)
	for _, tt := range []struct {
		published, retention string
		want                 doctor.Result
	}{
		// A trigger lets published_at move only to an earlier time.
		{"NULL", "", doctor.ResultOK},
		{"now() - interval '9 days'", "90m", doctor.ResultNote},
		{"now() - interval '36 days'", "", doctor.ResultOK},
		{"now() - interval '38 days'", "", doctor.ResultNote},
		{"now() - interval '90 days'", "90d", doctor.ResultOK},
		{"'0001-01-01'", "365d", doctor.ResultNote},
		{"'-infinity'", "", doctor.ResultOK},
	} {
		db.Exec(t, "UPDATE events.outbox SET published_at = "+tt.published+" WHERE id = 3")
		env := []string{"DATABASE_URL=" + viewer.URL, "OUTBOX_RETENTION=" + tt.retention}
		f := findingOf(t, execute(t, "", env, "doctor", "-o", "json"), "retention")
		if f.Result != tt.want {
			t.Errorf("%+v: %+v", tt, f)
		}
		if f.Result == doctor.ResultNote {
			advises(t, db, strings.TrimPrefix(f.Do, "outbox "), "1 event")
		}
	}
}
