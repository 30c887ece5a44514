package main

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestErase(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, "SELECT events.publish('customer', n, 'Changed') FROM unnest('{1, 1, 2, 3}'::int[]) n")
	left := func(want int) {
		t.Helper()
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox"); n != want {
			t.Fatalf("%d events, want %d", n, want)
		}
	}
	prints := func(pattern string, args ...string) {
		t.Helper()
		if o := outboxOn(t, db, append([]string{"erase", "--aggregate"}, args...)...).succeeds(t); !regexp.MustCompile("(?s)" + pattern).MatchString(o.stdout) {
			t.Errorf("%q: %s", args, o.stdout)
		}
	}
	outboxOn(t, db, "erase", "--yes").fails(t, cli.ExitUsage, "name one aggregate")
	outboxOn(t, db, "erase", "--yes", "--aggregate", "customer").fails(t, cli.ExitUsage, "TYPE/ID")
	outboxOn(t, db, "erase", "--yes", "--aggregate", "customer/1", "--aggregate", "customer/2").fails(t, cli.ExitUsage, "takes one value")
	if o := outboxOn(t, db, "erase", "--aggregate", "customer/1"); o.code != cli.ExitFailure || !strings.Contains(o.stderr, "--yes") {
		t.Errorf("without a terminal: %+v", o)
	}
	prints(`events.outbox\s+2.*found 2 rows.*archive files`, "customer/1", "--dry-run", "--yes")
	left(4)
	prints(`events.outbox\s+2.*erased 2 rows.*brokers`, "customer/1", "--yes")
	prints("found no data", "customer/1")
	for i, answer := range []string{"\n", "y\n"} {
		term := startOnTerminal(t, db, 80, nil, "erase", "--aggregate", "customer/2")
		term.stdout.waitFor(t, contains("[y/N]"))
		if _, err := io.WriteString(term.keyboard, answer); err != nil || term.ends(t) != cli.ExitOK {
			t.Fatal(err, term.stdout)
		}
		left(2 - i)
	}
}

// A script that reads names from a Windows file must not report erasures that did not happen.
func TestEraseFailsForAnUntidyName(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, "SELECT events.publish('customer', k, 'Changed') FROM unnest(ARRAY['42', '43 ']) k")
	for _, name := range []string{"customer/42\r", "customer/\ufeff42", " customer / 42", `"customer/42"`, `customer/"42"`} {
		for _, flag := range []string{"--yes", "--dry-run"} {
			outboxOn(t, db, "erase", flag, "--aggregate", name).fails(t, cli.ExitUsage, `did you mean "customer/42"`)
		}
	}
	outboxOn(t, db, "erase", "--yes", "--aggregate", "customer/43 ").succeeds(t)
	if left := query[string](t, db, "SELECT string_agg(payload #>> '{metadata,aggregate_key}', ',') FROM events.outbox"); left != "42" {
		t.Errorf("left: %q", left)
	}
}

func TestEraseFailsIfTheDataIsUnderASimilarType(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, "SELECT events.publish('customer', 1, 'Changed')")
	outboxOn(t, db, "erase", "--yes", "--aggregate", "Customers/1").fails(t, cli.ExitFailure, `did you mean "customer/1"`)
	o := outboxOn(t, db, "run", "--once", "--sink", "discard")
	expect.MustEqual(t, "the worker's exit code", o.code, cli.ExitOK, o.stderr)
	for _, name := range []string{"customers/1", "CUSTOMER/1", "custmoer/1"} {
		outboxOn(t, db, "erase", "--yes", "--aggregate", name).fails(t, cli.ExitFailure, `did you mean "customer/1"`, "nothing was changed")
	}
	for _, name := range []string{"customers/2", "invoice/1"} {
		o := outboxOn(t, db, "erase", "--yes", "--aggregate", name)
		expect.Equal(t, name+": exit code", o.code, cli.ExitOK, o.stderr)
	}
}

func TestEraseWarnsOfAnUnknownType(t *testing.T) {
	t.Parallel()
	const (
		publish  = "SELECT events.publish('customer', 1, 'Changed')"
		backdate = "UPDATE events.outbox SET published_at = now() - interval '1 year'"
	)
	// Each history leaves one trace of the type.
	for name, steps := range map[string][]string{
		"an event":           {publish},
		"a scheduled event":  {"SELECT events.schedule('k', '2999-01-01Z', 'customer', 1, 'Remind')"},
		"an earlier erasure": {publish, "outbox erase --yes --aggregate customer/1"},
		"the audit":          {publish, backdate, "outbox audit create", "outbox audit backfill", "outbox archive"},
		"an archive's table": {publish, backdate, "outbox archive --to table:public.old"},
		"a discarded event":  {publish, "UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity'", "outbox dead discard --all --yes"},
		"the catalogue":      {publish, "outbox run --once --sink discard", "DELETE FROM events.outbox"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			for _, step := range steps {
				if line, isCommand := strings.CutPrefix(step, "outbox "); isCommand {
					o := outboxOn(t, db, strings.Fields(line)...)
					expect.MustEqual(t, step+": exit code", o.code, cli.ExitOK, o.stderr)
				} else {
					execSQL(t, db, step)
				}
			}
			expect.Equal(t, "an event is left", query[bool](t, db, "SELECT EXISTS (SELECT FROM events.outbox)"), name == "an event")

			for _, flags := range []string{"--yes", "--dry-run", ""} {
				erase := func(aggregate string) outcome {
					return outboxOn(t, db, strings.Fields("erase --aggregate "+aggregate+" "+flags)...)
				}
				for _, unknown := range []string{"customers", "Customer", "custom", "%"} {
					o := erase(unknown + "/2")
					expect.Equal(t, unknown+": exit code", o.code, cli.ExitOK, o.stderr)
					wantText(t, o.stderr, `no event has the aggregate type "`+unknown+`"`)
				}
				for _, absent := range []string{"customer/2", "customer/eu/2", "customer/" + invoice} {
					o := erase(absent).succeeds(t)
					wantText(t, o.stdout, "found no data")
					expect.Equal(t, absent+": warnings", o.stderr, "")
				}
			}
			for range 2 {
				outboxOn(t, db, "erase", "--yes", "--aggregate", "customer/1").succeeds(t)
			}
		})
	}
}
