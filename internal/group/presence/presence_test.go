package presence

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/migrations"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func assertReports(t *testing.T, db *pgtest.DB, want ...Report) {
	t.Helper()
	got, err := Read(t.Context(), eventsdb.New(db.Pool))
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %+v, %v; want %+v", got, err, want)
	}
}

// rowVersions returns values that change whenever a report is written.
func rowVersions(t *testing.T, db *pgtest.DB) (versions []string) {
	t.Helper()
	err := db.Pool.QueryRow(t.Context(), "SELECT array_agg(xmin::text) FROM events.outbox_replica").Scan(&versions)
	if err != nil {
		t.Fatal(err)
	}
	return versions
}

func TestOnlyChangesAreWritten(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := NewReporter(db.Pool, zerolog.Nop())
	healthy := Report{Process: ThisProcess(), Session: int32(db.Connect(t).PgConn().PID())}
	faulty := healthy
	faulty.Fault = Fault{Kind: PoolFull, Reason: "full"}

	r.Update(t.Context(), healthy)
	before := rowVersions(t, db)
	r.triedAt = r.triedAt.Add(-time.Hour)
	for _, report := range []Report{healthy, faulty, healthy, faulty} {
		r.Update(t.Context(), report)
	}
	if !slices.Equal(rowVersions(t, db), before) {
		t.Error("an idle worker, or a fault of one moment, was written")
	}
	r.Update(t.Context(), faulty)
	assertReports(t, db, faulty)
	r.Update(t.Context(), healthy)
	assertReports(t, db, healthy)
}

func TestReportsOfWorkersThatAreGone(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pid := int32(db.Connect(t).PgConn().PID())
	NewReporter(db.Pool, zerolog.Nop()).Update(t.Context(), Report{Session: pid})
	NewReporter(db.Pool, zerolog.Nop()).Update(t.Context(), Report{Session: pid, Pooled: true})
	db.Exec(t, "UPDATE events.outbox_replica SET reported_at = reported_at - interval '1 h', expires_at = expires_at - interval '1 h'")
	assertReports(t, db) // The pid belongs to a later session, and the pooled report has expired.

	db.Exec(t, "SELECT pg_terminate_backend($1, 60000)", pid)
	r := NewReporter(db.Pool, zerolog.Nop())
	standby := Report{Pooled: true}
	r.Update(t.Context(), standby)
	before := rowVersions(t, db)
	if len(before) != 1 {
		t.Errorf("%d rows are left", len(before))
	}
	r.triedAt = r.triedAt.Add(-renewInterval)
	r.Update(t.Context(), standby)
	if slices.Equal(rowVersions(t, db), before) {
		t.Error("the report was not renewed")
	}
	assertReports(t, db, standby)
	r.Withdraw(t.Context())
	assertReports(t, db)
}

func TestReportInAnotherEncoding(t *testing.T) {
	t.Parallel()
	db := pgtest.Encoded(t, "LATIN1")
	if err := migrations.Apply(t.Context(), db.URL); err != nil {
		t.Fatal(err)
	}
	NewReporter(db.Pool, zerolog.Nop()).Update(t.Context(), Report{Process: Process{Host: "서울"}})
	assertReports(t, db, Report{Process: Process{Host: `\uc11c\uc6b8`}})
}

func TestFaultQuotesNoData(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "CREATE TABLE mails (address TEXT CHECK (address = ''))")
	for _, sql := range []string{
		"INSERT INTO mails VALUES ('ada@example.com')",
		"SELECT 'ada@example.com'::int",
		"DO $$ BEGIN RAISE 'ada@example.com'; END $$",
		"DO $$ BEGIN RAISE check_violation USING MESSAGE = 'ada@example.com'; END $$",
	} {
		_, refused := db.Pool.Exec(t.Context(), sql)
		for _, err := range []error{refused, &StepError{Step: Hook, Err: errors.Join(errors.New("mail to ada@example.com"), refused)}} {
			fault := FaultOf(Marks, err)
			if strings.Contains(fmt.Sprint(fault), "ada") || fault.SQLState == "" || fault.Check != "" {
				t.Errorf("%s: %+v", sql, fault)
			}
		}
	}
}

func TestWobblingLimitIsWrittenRarely(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := NewReporter(db.Pool, zerolog.Nop())
	session := int32(db.Connect(t).PgConn().PID())
	for i, step := range []struct {
		later   bool
		limits  *Limits
		written bool
	}{
		{false, nil, true},
		{false, &Limits{"a": {Rate: 20}}, true},
		{false, &Limits{"a": {Rate: 21}}, false},
		{false, nil, false},
		{true, &Limits{"a": {Rate: 20}}, false},
		{false, &Limits{"a": {Rate: 20}, "b": {Rate: 5}}, true},
		{true, nil, true},
	} {
		if step.later {
			r.limitsAt = r.limitsAt.Add(-limitsInterval)
		}
		before := rowVersions(t, db)
		r.Update(t.Context(), Report{Session: session, Limits: step.limits})
		if written := !slices.Equal(rowVersions(t, db), before); written != step.written {
			t.Errorf("step %d: written is %t", i, written)
		}
	}
}

// A pause costs a write when it begins, changes and ends, even while the limits must wait.
func TestPauseIsWrittenWhenItChanges(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := NewReporter(db.Pool, zerolog.Nop())
	session := int32(db.Connect(t).PgConn().PID())
	for i, step := range []struct {
		pauses  *Pauses
		written bool
	}{
		{&Pauses{"a": {Status: "429"}}, true},
		{&Pauses{"a": {Status: "429"}}, false},
		{&Pauses{"a": {Status: "429", EndsOnResume: true}}, true},
		{nil, true},
		{nil, false},
	} {
		before := rowVersions(t, db)
		r.Update(t.Context(), Report{Session: session, Limits: &Limits{"a": {Rate: 10}}, Pauses: step.pauses})
		if written := !slices.Equal(rowVersions(t, db), before); written != step.written {
			t.Errorf("step %d: written is %t", i, written)
		}
	}
}
