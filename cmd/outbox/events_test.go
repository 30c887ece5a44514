package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// makeDeadLetters turns events into dead letters.
func makeDeadLetters(t *testing.T, db *pgtest.DB, lastError string, ids ...int64) {
	t.Helper()
	execSQL(t, db, "UPDATE events.outbox SET retry_count = 10, last_error = $1, next_retry_at = 'infinity' WHERE id = ANY ($2)", lastError, ids)
}

func TestListCommand(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 5)
	makeDeadLetters(t, db, "boom \x1b[31m\nred "+strings.Repeat("é", 100), ids[1], ids[3])

	t.Run("a table, page by page", func(t *testing.T) {
		t.Parallel()
		o := outboxOn(t, db, "events", "list", "--limit", "3")
		lines := strings.Split(strings.TrimSpace(o.stdout), "\n")
		if len(lines) != 4 || !strings.HasPrefix(lines[0], "ID ") || o.stderr != fmt.Sprintf("outbox: there are more: --after %d\n", ids[2]) {
			t.Errorf("%s%s", o.stdout, o.stderr)
		}
		if o := outboxOn(t, db, "events", "list", "--after", fmt.Sprint(ids[2])).succeeds(t); strings.Count(o.stdout, "InvoicePaid") != 2 || strings.Contains(o.stdout, "more") {
			t.Errorf("%s", o.stdout)
		}
		if o := outboxOn(t, db, "events", "list", "--state", "published").succeeds(t); strings.Count(o.stdout, "\n") != 1 {
			t.Errorf("%s", o.stdout)
		}
	})
	t.Run("has everything in a pipe, a word in each column but the last", func(t *testing.T) {
		t.Parallel()
		o := outboxOn(t, db, "dead", "list").succeeds(t)
		first := strings.Split(o.stdout, "\n")[1]
		if fields := strings.Fields(first); len(fields) < 9 || fields[0] != fmt.Sprint(ids[1]) || fields[1] != "dead" || fields[3] != "-" || fields[8] != "boom" || !strings.HasSuffix(first, "éé") {
			t.Errorf("%q", first)
		}
		if strings.ContainsAny(o.stdout, "\x1b\r") || strings.Count(o.stdout, "\n") != 3 {
			t.Errorf("%q", o.stdout)
		}
	})
	t.Run("JSON has whole errors, and where the next page begins", func(t *testing.T) {
		t.Parallel()
		var page events.Page
		o := outboxOn(t, db, "dead", "list", "--newest", "--limit", "1", "-o", "json").succeeds(t)
		if err := json.Unmarshal([]byte(o.stdout), &page); err != nil {
			t.Fatal(err)
		}
		if len(page.Events) != 1 || page.Events[0].ID != ids[3] || page.Events[0].State != states.Dead || page.Next == nil || *page.Next != ids[3] ||
			!strings.HasSuffix(page.Events[0].LastError, "éé") {
			t.Errorf("%s", o.stdout)
		}
		if o := outboxOn(t, db, "events", "list", "--type", "none", "-o", "json").succeeds(t); !strings.Contains(o.stdout, `"events": []`) || !strings.Contains(o.stdout, `"next_after": null`) {
			t.Errorf("%s", o.stdout)
		}
	})
	t.Run("a wrong filter is told in one line", func(t *testing.T) {
		t.Parallel()
		for line, want := range map[string]string{
			"--watch":                      "--watch needs a terminal",
			"--watch -o json":              "--watch shows text: leave out --output json",
			"--aggregate invoice/":         `"invoice/" is not TYPE/ID, such as customer/42`,
			"--aggregate /" + invoice:      "is not TYPE/ID",
			"--type=":                      "--type: it is empty",
			"--state lost":                 `"lost" is not one of unpublished, pending`,
			"--older-than 7":               "is not a duration",
			"--limit 0":                    "is not a whole number",
			"--type= --aggregate invoice/": "--type: it is empty; --aggregate: ",
		} {
			outboxOn(t, db, append([]string{"events", "list"}, strings.Fields(line)...)...).fails(t, cli.ExitUsage, want)
		}
	})
}

func TestShow(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	add := func() (id int64) {
		return query[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			VALUES ('invoice', $1, 'InvoicePaid', '{"version": 1, "data": {"n": 12345678901234567890, "html": "<b>"}}') RETURNING id`, uuid.UUID{1})
	}
	id := add()
	later := add()
	add()
	execSQL(t, db, "UPDATE events.outbox SET retry_count = 2, last_error = 'no route', next_retry_at = now() + interval '1 hour' WHERE id = $1", id)

	o := outboxOn(t, db, "events", "show", fmt.Sprint(id)).succeeds(t)
	for _, want := range []string{
		"state          retrying, 2 attempts failed, the next is in 59m\n", "no route", "holds up       2 later events", "12345678901234567890", `"<b>"`,
		fmt.Sprintf("outbox events retry %d\n", id),
	} {
		if !strings.Contains(o.stdout, want) {
			t.Errorf("it does not say %q: %s", want, o.stdout)
		}
	}
	if o := outboxOn(t, db, "events", "show", fmt.Sprint(later)).succeeds(t); !strings.Contains(o.stdout, fmt.Sprintf("waits for  event %d of its aggregate, which is retrying", id)) {
		t.Errorf("%s", o.stdout)
	}
	var detail inspect.Detail
	o = outboxOn(t, db, "events", "show", fmt.Sprint(id), "-o", "json").succeeds(t)
	if err := json.Unmarshal([]byte(o.stdout), &detail); err != nil || detail.LaterWaiting != 2 || !strings.Contains(o.stdout, "12345678901234567890") {
		t.Errorf("%v: %s", err, o.stdout)
	}
	outboxOn(t, db, "events", "show", "4711").fails(t, cli.ExitFailure, "event 4711 does not exist")
	outboxOn(t, db, "events", "show", "x").fails(t, cli.ExitUsage, "is not the id of an event")
	outboxOn(t, db, "events", "show").fails(t, cli.ExitUsage, "give the id of one event")
}

// lackedBy marks an event as published, while one subscriber has not received it.
func lackedBy(t *testing.T, db *pgtest.DB, id int64, subscriber, count, nextRetryAt string) {
	t.Helper()
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() WHERE id = $1", id)
	execSQL(t, db, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, $2, aggregate_type, aggregate_id, $4::timestamptz < 'infinity', $3::int, $2 || ' is down', $4::timestamptz FROM events.outbox WHERE id = $1`,
		id, subscriber, count, nextRetryAt)
}

func TestEventsThatASubscriberLacks(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 4)
	execSQL(t, db, "UPDATE events.outbox SET aggregate_id = $1", uuid.UUID{1})
	lackedBy(t, db, ids[0], "crm", "10", "infinity")
	lackedBy(t, db, ids[0], "mail", "10", "infinity")
	lackedBy(t, db, ids[1], "crm", "2", "2100-01-01 00:00:00Z")
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() WHERE id = $1", ids[2])
	makeDeadLetters(t, db, "boom", ids[3])
	command := func(args ...string) string { return outboxOn(t, db, args...).succeeds(t).stdout }

	list := command("dead", "list")
	for _, want := range []string{" SUBSCRIBER ", " crm ", "mail is down", "boom"} {
		if !strings.Contains(list, want) {
			t.Errorf("it does not say %q: %s", want, list)
		}
	}
	if list := command("dead", "list", "--subscriber", "mail"); strings.Count(list, "\n") != 2 || !strings.Contains(list, "mail is down") {
		t.Errorf("of mail: %s", list)
	}
	if list := command("events", "list", "--state", "retrying"); strings.Count(list, "\n") != 2 || !strings.Contains(list, "2100-01-01") {
		t.Errorf("in retry: %s", list)
	}
	for id, want := range map[int64][]string{
		ids[0]: {"crm: dead\n", "mail: dead\n", "mail is down"},
		ids[1]: {"crm: retrying, 2 attempts failed, the next is in 2", "1 later event of its aggregate for crm"},
		ids[2]: {fmt.Sprintf("crm: held behind event %d of its aggregate", ids[1])},
	} {
		for _, want := range want {
			if text := command("dead", "show", fmt.Sprint(id)); !strings.Contains(text, want) {
				t.Errorf("it does not say %q: %s", want, text)
			}
		}
	}

	first := fmt.Sprint(ids[0])
	outboxOn(t, db, "dead", "retry", first, "--subscriber", "none", "--yes").fails(t, cli.ExitFailure, `there is no subscriber "none"; the known ones are`, "nothing was changed")
	if o := outboxOn(t, db, "dead", "retry", first, "--subscriber", "mail", "--yes").succeeds(t); !strings.HasPrefix(o.stdout, "retrying 1 event\n") {
		t.Errorf("%s", o.stdout)
	}
	kept := filepath.Join(t.TempDir(), "kept.ndjson")
	if o := outboxOn(t, db, "dead", "discard", "--all", "--subscriber", "crm", "--yes", "--to", kept).succeeds(t); !strings.HasPrefix(o.stdout, "discarded 1 dead letter;") {
		t.Errorf("%s", o.stdout)
	}
	if left := query[string](t, db, "SELECT string_agg(outbox_id || subscriber || (next_retry_at <= now()), ' ' ORDER BY outbox_id) FROM events.outbox_owed"); left != fmt.Sprintf("%dmailtrue %dcrmfalse", ids[0], ids[1]) {
		t.Errorf("left are %s", left)
	}
}

func TestRetry(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 6)
	const later = "2100-01-01 00:00:00Z"
	execSQL(t, db, "UPDATE events.outbox SET retry_count = 1, next_retry_at = $1 WHERE id = ANY ($2)", later, ids[:2])
	lackedBy(t, db, ids[2], "crm", "1", later)
	makeDeadLetters(t, db, "boom", ids[3], ids[4])
	due := func(want int) {
		t.Helper()
		if n := query[int](t, db, `SELECT (SELECT count(*) FROM events.outbox WHERE next_retry_at <= now()) + (SELECT count(*) FROM events.outbox_owed WHERE next_retry_at <= now())`); n != want {
			t.Errorf("%d are due, want %d", n, want)
		}
	}
	retry := func(args ...string) outcome { return outboxOn(t, db, append([]string{"events", "retry"}, args...)...) }
	waits := fmt.Sprint(ids[0])
	dead := fmt.Sprint(ids[3])
	pending := fmt.Sprint(ids[5])

	retry("--yes").fails(t, cli.ExitUsage, "no events selected: give ids, filters such as --type, or --all")
	retry(waits, pending, "4711", "--yes").fails(t, cli.ExitFailure, "event 4711 does not exist; event "+pending+" is pending, not retrying or dead: nothing was changed")
	retry(waits, dead, "--state", "dead", "--yes").fails(t, cli.ExitFailure, "event "+waits+" is retrying, not dead: nothing was changed")
	for args, want := range map[string]string{
		"--all": "5 events (3 retrying, 2 dead)", "--all --state retrying": "3 failed events", "--type InvoicePaid --state dead": "2 dead letters",
		"--error-contains BOOM": "2 dead letters", "--subscriber crm": "1 failed event", waits + " " + dead: "2 events (1 retrying, 1 dead)", "--type none": "0 events",
	} {
		if o := retry(append(strings.Fields(args), "--dry-run")...).succeeds(t); o.stdout != "would retry "+want+"\n" {
			t.Errorf("%s: %s", args, o.stdout)
		}
	}
	due(0)
	retry(waits, dead, "--yes").succeeds(t)
	due(2)
	retry("--subscriber", "crm", "--type", "InvoicePaid", "--yes").succeeds(t)
	due(3)
	startWorker(t, db, inUnnamedGroup, "--sink", "discard") // It inherits the failures in the events' rows.
	retry("--all", "--yes").succeeds(t)
	eventually(t, db, 6, "SELECT count(*)::int FROM events.outbox WHERE published_at IS NOT NULL")
}

// A worker delivers a retried dead letter, and the command says which events have overtaken it.
func TestDeadRetryWithAWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 2)
	execSQL(t, db, "UPDATE events.outbox SET aggregate_id = $1", uuid.UUID{1})
	makeDeadLetters(t, db, "boom", ids[0])
	workerGroup(testGroup).adoptFailures(t, db, "discard")
	startWorker(t, db, "--sink", "discard")
	eventually(t, db, 1, deliveredEvents)
	outboxOn(t, db, "dead", "retry", fmt.Sprint(ids[0]), "--dry-run").succeeds(t)
	o := outboxOn(t, db, "dead", "retry", fmt.Sprint(ids[0]), "--yes").succeeds(t)
	if want := fmt.Sprintf("retrying 1 event\nevent %d comes after 1 later event of its aggregate\n", ids[0]); o.stdout != want {
		t.Errorf("%q, want %q", o.stdout, want)
	}
	eventually(t, db, 2, deliveredEvents)
}

func TestDeadRetry(t *testing.T) {
	t.Parallel()

	t.Run("it says what will not be tried yet, and why", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		ids := insert(t, db, 2)
		execSQL(t, db, "UPDATE events.outbox SET aggregate_id = $1", uuid.UUID{1})
		execSQL(t, db, "UPDATE events.outbox SET retry_count = 1, next_retry_at = now() + interval '1 hour' WHERE id = $1", ids[0])
		makeDeadLetters(t, db, "boom", ids[1])
		o := outboxOn(t, db, "dead", "retry", "--all", "--yes").succeeds(t)
		want := fmt.Sprintf("retrying 1 event\nevent %d waits for event %[2]d of its aggregate, which is retrying: `outbox events retry %[2]d --state retrying`\n"+
			"no worker is connected: they wait for one\n", ids[1], ids[0])
		if o.stdout != want {
			t.Errorf("%q, want %q", o.stdout, want)
		}
	})
	t.Run("all that match", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		ids := insert(t, db, 4)
		makeDeadLetters(t, db, "timeout", ids[:3]...)
		makeDeadLetters(t, db, "other", ids[3])
		all := []string{"dead", "retry", "--all", "--error-contains", "TIME"}
		if o := outboxOn(t, db, append(all, "--dry-run")...).succeeds(t); !strings.HasPrefix(o.stdout, "would retry 3 dead letters\n") {
			t.Errorf("%s", o.stdout)
		}
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE next_retry_at = 'infinity'"); n != 4 {
			t.Errorf("after a dry run %d are dead", n)
		}
		outboxOn(t, db, append(all, "--yes")...).succeeds(t)
		if o := outboxOn(t, db, append(all, "--yes")...).succeeds(t); o.stdout != "no events match: nothing to do in the state dead\nthe filter matches events that are retrying\n" {
			t.Errorf("%s", o.stdout)
		}
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE next_retry_at = 'infinity'"); n != 1 {
			t.Errorf("%d are dead, want the other one", n)
		}
	})
	t.Run("bad input changes nothing, and is told in one line", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		ids := insert(t, db, 2)
		makeDeadLetters(t, db, "boom", ids[0])
		dead := fmt.Sprint(ids[0])
		for line, want := range map[string]string{
			dead + " 4711 --yes":                            "event 4711 does not exist: nothing was changed",
			dead + " 4711 4712 --yes":                       "event 4711 does not exist; event 4712 does not exist: nothing was changed",
			fmt.Sprintf("%s %d --yes", dead, ids[1]):        fmt.Sprintf("event %d is pending, not dead: nothing was changed", ids[1]),
			fmt.Sprintf("%s %d --dry-run", dead, ids[1]):    "is pending, not dead",
			fmt.Sprintf("%s --type InvoicePaid -y", dead):   "not both",
			fmt.Sprintf("%s --all -y", dead):                "not both",
			dead:                                            "confirm with --yes",
			"--all":                                         "confirm with --yes",
			"--yes":                                         "no events selected: give ids, filters such as --type, or --all",
			"--all --type= --yes":                           "--type: it is empty",
			"x --yes":                                       "is not the id of an event",
			"99999999999999999999 --yes":                    "is not the id of an event",
			"--all --aggregate invoice/ --yes --dry-run":    "is not TYPE/ID",
			"--all --yes --newer-than never --type Deleted": "is not a duration",
			"--all --yes --newer-than 1h --older-than 1h":   "nothing is both older than 1h and newer than 1h",
			"--all --yes --type \xff":                       "is not UTF-8",
		} {
			code := cli.ExitUsage
			if strings.Contains(want, "event ") && strings.Contains(want, "changed") || strings.Contains(want, "is pending") {
				code = cli.ExitFailure
			}
			outboxOn(t, db, append([]string{"dead", "retry"}, strings.Fields(line)...)...).fails(t, code, want)
		}
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE next_retry_at = 'infinity'"); n != 1 {
			t.Errorf("%d are dead, want 1 as before", n)
		}
	})
	t.Run("the environment neither chooses nor confirms", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		makeDeadLetters(t, db, "boom", insert(t, db, 1)...)
		for _, variable := range []string{"OUTBOX_YES=true", "OUTBOX_TYPE=InvoicePaid", "OUTBOX_OLDER_THAN=1h"} {
			name, _, _ := strings.Cut(variable, "=")
			execute(t, "", []string{"DATABASE_URL=" + db.URL, variable}, "dead", "retry", "--all").fails(t, cli.ExitUsage, name+" is set, but --", "works only as a flag")
		}
		execute(t, "", []string{"DATABASE_URL=" + db.URL, "OUTBOX_ALL=true"}, "dead", "retry").fails(t, cli.ExitUsage, "OUTBOX_ALL is set")
		execute(t, "", []string{"DATABASE_URL=" + db.URL, "OUTBOX_TYPE=Lost"}, "dead", "list", "--type", "InvoicePaid").succeeds(t)
	})
}

func TestDeadDiscard(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 4)
	makeDeadLetters(t, db, "boom", ids...)
	path := filepath.Join(t.TempDir(), "discarded.ndjson")

	outboxOn(t, db, "dead", "discard", fmt.Sprint(ids[0]), "--yes", "--to", "table:lost").fails(t, cli.ExitUsage, "is not table:SCHEMA.TABLE")
	outboxOn(t, db, "dead", "discard", fmt.Sprint(ids[0]), "--yes", "--to", filepath.Join(path, "nowhere.ndjson")).fails(t, cli.ExitFailure, "nowhere.ndjson: ", "nothing was changed")
	outboxOn(t, db, "dead", "discard", fmt.Sprint(ids[0]), "--yes", "--to", "table:lost.events").fails(t, cli.ExitFailure, `schema "lost" does not exist`, "nothing was changed")
	directory := filepath.Join(t.TempDir(), "directory.ndjson")
	if err := os.Mkdir(directory, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, to := range map[string]string{
		"not a regular file":    directory,
		"is not FILE.ndjson":    "public.discarded",
		"other than events":     filepath.Join(t.TempDir(), "diary.ndjson"),
		"nothing was changed":   "table:pg_catalog.pg_class",
		"names of up to 63 byt": "table:public." + strings.Repeat("x", 64),
	} {
		if name == "other than events" {
			if err := os.WriteFile(to, []byte("dear diary"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, confirm := range []string{"--yes", "--dry-run"} {
			if o := outboxOn(t, db, "dead", "discard", "--all", confirm, "--to", to); o.code == cli.ExitOK || strings.Count(o.stderr, "\n") != 1 || !strings.Contains(o.stderr, name) {
				t.Errorf("%s to %s: %+v", confirm, to, o)
			}
		}
	}
	outboxOn(t, db, "dead", "discard", "--all", "--dry-run", "--to", path).succeeds(t)
	outboxOn(t, db, "dead", "discard", "--all", "--dry-run", "--to", "table:public.discarded").succeeds(t)
	if _, err := os.Stat(path); err == nil || query[bool](t, db, "SELECT to_regclass('public.discarded') IS NOT NULL") {
		t.Error("a dry run has left something behind")
	}
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != 4 {
		t.Fatalf("%d events are left, want all", n)
	}
	for _, id := range ids[:2] { // appended
		outboxOn(t, db, "dead", "discard", fmt.Sprint(id), "--yes", "--to", path).succeeds(t)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var kept []int64
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var e struct{ ID int64 }
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			t.Fatal(err)
		}
		kept = append(kept, e.ID)
	}
	if fmt.Sprint(kept) != fmt.Sprint(ids[:2]) {
		t.Errorf("kept %v, want %v", kept, ids[:2])
	}
	outboxOn(t, db, "dead", "discard", "--all", "--yes").succeeds(t)
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != 0 {
		t.Errorf("%d events are left", n)
	}
}

func TestShowHistory(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	makeDeadLetters(t, db, "boom", insert(t, db, 1)...)
	execSQL(t, db, "UPDATE events.outbox SET occurred_at = '2001-02-03 04:05:06Z'")
	execSQL(t, db, `INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error)
		SELECT 1, 'ledger', timestamptz '2001-02-03 04:05:07Z' + i * interval '1 min', 11000, CASE WHEN i < 2 THEN 'closed' ELSE 'boom' END FROM generate_series(0, 2) i`)
	execSQL(t, db, `INSERT INTO events.outbox_action (verb, operator, done_at, about, outbox_ids, subscribers) VALUES ('retry', 'ana', '2001-02-03 04:06:30Z', 'all', '{1}', '{""}')`)
	const want = `
3 Feb 2001, 04:05 UTC  committed
3 Feb 2001, 04:05 UTC  attempt 1 failed, after 11ms: closed
3 Feb 2001, 04:06 UTC  attempt 2 failed, after 11ms: the same error
3 Feb 2001, 04:06 UTC  retry by ana
3 Feb 2001, 04:07 UTC  attempt 3 failed, after 11ms: boom
`
	if text := outboxOn(t, db, "events", "show", "1").succeeds(t).stdout; !strings.Contains(text, want) || !strings.Contains(text, "dead, 3 attempts failed\n") {
		t.Errorf("%s", text)
	}
}
