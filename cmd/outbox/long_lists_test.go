package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// lastRare is the id of the newest event of [longOutbox].
const lastRare = 2*inspect.LookAtMost + 3

// longOutbox has dead letters of the type Rare at both ends, and several steps of others between.
func longOutbox(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, occurred_at, next_retry_at, payload)
		SELECT 'order', gen_random_uuid(), kind, now() - age, 'infinity',
			jsonb_build_object('version', 1, 'data', jsonb_build_object('kind', kind), 'metadata', jsonb_build_object('correlation_id', kind))
		FROM generate_series(1, $1::int) i,
			LATERAL (SELECT 'Rare', interval '0' WHERE i IN (1, $1)
				UNION ALL SELECT 'Common', '1 day' WHERE i NOT IN (1, $1)) e (kind, age)
		ORDER BY i`, lastRare)
	return db
}

// idsOf returns the ids in the output of a list.
func idsOf(t *testing.T, output, format string) (ids []string) {
	t.Helper()
	if format != "json" {
		return regexp.MustCompile(`(?m)^\d+`).FindAllString(output, -1)
	}
	var page events.Page
	if err := json.Unmarshal([]byte(output), &page); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	for _, e := range page.Events {
		ids = append(ids, fmt.Sprint(e.ID))
	}
	return ids
}

func TestListsFillTheirPage(t *testing.T) {
	t.Parallel()
	db := longOutbox(t)
	oldestFirst := []string{"1", fmt.Sprint(lastRare)}
	newestFirst := []string{fmt.Sprint(lastRare), "1"}
	for _, c := range []struct {
		line, format string
		want         []string
	}{
		{"events list --state all --type Rare --newer-than 2h", "text", oldestFirst},
		{"events list --type Rare --newest", "wide", newestFirst},
		{"dead list --newer-than 2h", "json", oldestFirst},
		{"dead list --type None", "text", nil},
		{"events list --data kind=Rare", "json", newestFirst},
		{"dead list --correlation-id Rare", "text", newestFirst},
	} {
		o := outboxOn(t, db, strings.Fields(c.line+" -o "+c.format)...)
		if got := idsOf(t, o.stdout, c.format); o.code != cli.ExitOK || !slices.Equal(got, c.want) {
			t.Errorf("%s lists %v with exit code %d, want %v", c.line, got, o.code, c.want)
		}
		if strings.Contains(o.stderr, "--after") || strings.Contains(o.stderr+o.stdout, "searching") {
			t.Errorf("%s is complete and has no terminal, but says: %s", c.line, o.stderr)
		}
	}

	if o := outboxOn(t, db, "tail", "--type", "Rare", "--follow=false").succeeds(t); strings.Count(o.stdout, "Rare") != 2 {
		t.Errorf("tail shows %s, want both events", o.stdout)
	}
	execSQL(t, db, `INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
		SELECT i, now() + i * interval '1 hour', 'order', gen_random_uuid(), 'Reminder', '{}'
		FROM generate_series(0, $1::int) i`, inspect.LookAtMost)
	advises(t, db, "scheduled list --key-prefix 50000", "Reminder")

	progress := "searching at event 50000, 0 found"
	text := onTerminal(t, db, 80, "events", "list", "--state", "all", "--type", "None")
	if !strings.Contains(text, progress) || !strings.HasSuffix(text, screen.ClearLine+"no events match in any state\n") {
		t.Errorf("a terminal shows %q, want %q and then only the result", text, progress)
	}
}

func TestInterruptedListSaysWhereToContinue(t *testing.T) {
	t.Parallel()
	db := longOutbox(t)
	// The policy makes a statement wait as soon as it reads the event in the middle of the table.
	role, reader := db.AsRole(t)
	execSQL(t, db, fmt.Sprintf(`GRANT pg_read_all_data TO %s;
		GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA events TO %[1]s;
		ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY;
		CREATE POLICY waits ON events.outbox
		USING (CASE id WHEN %d THEN pg_advisory_xact_lock_shared(7) IS NOT NULL ELSE true END)`, role, inspect.LookAtMost+2))
	gate := db.Connect(t)

	for _, c := range []struct{ line, format string }{
		{"events list --type Rare", "text"},
		{"dead list --newer-than 2h --newest", "json"},
		{"events list --type None", "wide"},
	} {
		args := strings.Fields(c.line + " -o " + c.format)
		want := idsOf(t, outboxOn(t, db, args...).stdout, c.format)
		if _, err := gate.Exec(t.Context(), "SELECT pg_advisory_lock(7)"); err != nil {
			t.Fatal(err)
		}
		r := start(t, reader, nil, args...)
		eventually(t, db, true, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'advisory' AND datname = current_database())`)
		r.stop()
		code := <-r.code
		if _, err := gate.Exec(t.Context(), "SELECT pg_advisory_unlock(7)"); err != nil {
			t.Fatal(err)
		}

		flag := regexp.MustCompile(`outbox: interrupted; to continue: (--after \d+)\n$`).FindStringSubmatch(r.stderr.String())
		if code != cli.ExitFailure || flag == nil {
			t.Fatalf("%s ends with %d: %s", c.line, code, r.stderr)
		}
		before := idsOf(t, r.stdout.String(), c.format)
		after := idsOf(t, outboxOn(t, db, append(args, strings.Fields(flag[1])...)...).succeeds(t).stdout, c.format)
		if !slices.Equal(slices.Concat(before, after), want) || len(before) != len(after) {
			t.Errorf("%s lists %v and then %v, want half of %v each", c.line, before, after, want)
		}
	}
}
