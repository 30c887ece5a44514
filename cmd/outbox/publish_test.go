package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const eventCount = "SELECT count(*) FROM events.outbox"

func TestPublishOne(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	event := []string{"publish", "--aggregate-type", "invoice", "--aggregate-id", invoice}

	t.Run("prints the id, and stores every digit and the envelope", func(t *testing.T) {
		t.Parallel()
		o := outboxOn(t, db, append(event, "--type", "InvoicePaid", "--data", `{"n": 12345678901234567890.10}`,
			"--version", "3", "--correlation-id", "c", "--causation-id", "e")...).succeeds(t)
		stored := query[string](t, db, `SELECT aggregate_type || ' ' || aggregate_id || ' ' || event_type || ' ' || payload::text
			FROM events.outbox WHERE id = $1::text::bigint`, strings.TrimSpace(o.stdout))
		want := "invoice " + invoice + ` InvoicePaid {"data": {"n": 12345678901234567890.10}, "version": 3, "metadata": {"publisher": "outbox.test", "causation_id": "e", "correlation_id": "c"}}`
		if stored != want {
			t.Errorf("%s\nwant %s", stored, want)
		}
	})
	t.Run("gives attributes to a sink", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		outboxOn(t, db, append(event, "--type", "E", "--data", "1", "--lock-aggregate",
			"--attribute", "tenant=a=b,c", "--attribute", "actor=bo")...).succeeds(t)
		o := outboxOn(t, db, "run", "--once", "--sink", "stdout", "--log-level", "error").succeeds(t)
		if !strings.Contains(o.stdout, `"actor":"bo","tenant":"a=b,c","data":1`) {
			t.Error(o.stdout)
		}
	})
	t.Run("takes --event-type as well", func(t *testing.T) {
		t.Parallel()
		o := outboxOn(t, db, append(event, "--event-type", "InvoiceSent", "--data", "null")...).succeeds(t)
		if got := query[string](t, db, "SELECT event_type FROM events.outbox WHERE id = $1::text::bigint", strings.TrimSpace(o.stdout)); got != "InvoiceSent" {
			t.Errorf("%s", got)
		}
	})
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"no JSON":              {[]string{"--type", "E", "--data", "{"}, "--data is not JSON"},
		"empty data":           {[]string{"--type", "E", "--data", ""}, "--data is not JSON"},
		"NUL":                  {[]string{"--type", "E", "--data", `"\u0000"`}, "--data string at byte 0 contains NUL"},
		"data in Latin-1":      {[]string{"--type", "E", "--data", "\"M\xfcller\""}, "not valid UTF-8"},
		"an id in Latin-1":     {[]string{"--type", "E", "--data", "1", "--correlation-id", "M\xfcller"}, "--correlation-id is not valid UTF-8"},
		"empty type":           {[]string{"--type", "", "--data", "1"}, "--type is missing"},
		"two at once":          {[]string{"--type", "", "--data", "x"}, "; --data is not JSON"},
		"a bare attribute":     {[]string{"--type", "E", "--data", "1", "--attribute", "acme"}, "is not NAME=VALUE"},
		"a reserved attribute": {[]string{"--type", "E", "--data", "1", "--attribute", "id=1"}, `--attribute "id" is a reserved name`},
		"a repeated attribute": {[]string{"--type", "E", "--data", "1", "--attribute=a=1", "--attribute=a=2"}, "two values"},
		"a whole envelope": {
			[]string{"--type", "E", "--data", `{"version": 1, "data": {"n": 1}, "metadata": {}}`},
			`--data is a whole envelope: give only what is in its "data", or add a version if you mean it`,
		},
		"a misspelt envelope": {
			[]string{"--type", "E", "--data", `{"version": 1, "dtaa": {"n": 1}}`},
			`--data seems to be a whole envelope ("dtaa" instead of "data"): give only`,
		},
	} {
		t.Run("refuses "+name, func(t *testing.T) {
			t.Parallel()
			outboxOn(t, db, append(event, tt.args...)...).fails(t, cli.ExitUsage, tt.want)
		})
	}
	t.Run("takes what looks like an envelope where it is meant so, or is none", func(t *testing.T) {
		t.Parallel()
		other := pgtest.Database(t)
		for _, args := range [][]string{
			{"--version", "1", "--data", `{"version": 1, "data": {}}`},
			{"--data", `{"version": 1, "data": "…", "title": "a document"}`},
			{"--data", `{"data": {"type": "articles"}}`},
			{"--data", `{"version": 1}`},
			{"--data", `[{"version": 1, "data": {}}]`},
		} {
			outboxOn(t, other, append(append(event, "--type", "E"), args...)...).succeeds(t)
		}
	})
	t.Run("does not look at standard input", func(t *testing.T) {
		t.Parallel()
		other := pgtest.Database(t)
		execute(t, eventLines(2), []string{"DATABASE_URL=" + other.URL}, append(event, "--type", "E", "--data", "1")...).succeeds(t)
		if n := query[int](t, other, eventCount); n != 1 {
			t.Errorf("%d events", n)
		}
	})
}

func TestPublishLines(t *testing.T) {
	t.Parallel()
	publish := func(t *testing.T, db *pgtest.DB, stdin string) outcome {
		t.Helper()
		return execute(t, stdin, []string{"DATABASE_URL=" + db.URL}, "publish")
	}
	t.Run("publishes them in order, and prints their ids", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		o := publish(t, db, eventLines(1203)).succeeds(t)
		ids := strings.Fields(o.stdout)
		if len(ids) != 1203 {
			t.Fatalf("%d ids", len(ids))
		}
		sorted := query[bool](t, db, `SELECT bool_and(o.payload -> 'data' ->> 'n' = p.n::text)
			FROM unnest($1::bigint[]) WITH ORDINALITY AS p (id, n) JOIN events.outbox o USING (id)`, ids)
		if n := query[int](t, db, eventCount); n != 1203 || !sorted {
			t.Errorf("%d events, in order: %t", n, sorted)
		}
		if n := query[int](t, db, "SELECT count(DISTINCT xmin::text) FROM events.outbox"); n != 3 {
			t.Errorf("%d transactions", n)
		}
	})
	t.Run("nothing of a bad line's batch is published, and the message says where to go on", func(t *testing.T) {
		t.Parallel()
		for name, tt := range map[string]struct{ bad, want string }{
			"malformed":        {"{\n", "line 1151: is not JSON"},
			"without a type":   {strings.Replace(eventLine(0), `"InvoicePaid"`, `""`, 1), "line 1151: event_type is missing"},
			"that jsonb hates": {strings.Replace(eventLine(0), `"n"`, `"\ud800"`, 1), "line 1151: data string at byte 1 contains half of a surrogate pair"},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				stdin := eventLines(1150) + tt.bad + eventLine(1152)
				o := publish(t, db, stdin)
				if o.code != cli.ExitFailure || len(strings.Fields(o.stdout)) != 1000 {
					t.Errorf("exit code %d, %d ids", o.code, len(strings.Fields(o.stdout)))
				}
				want := "; published 1,000 events before that: resume from line 1001\n"
				if !strings.HasPrefix(o.stderr, "outbox: "+tt.want) || !strings.HasSuffix(o.stderr, want) || strings.Count(o.stderr, "\n") != 1 {
					t.Errorf("stderr: %s", o.stderr)
				}
				if n := query[int](t, db, eventCount); n != 1000 {
					t.Errorf("%d events", n)
				}
			})
		}
	})
	t.Run("the line to resume from counts blank lines", func(t *testing.T) {
		t.Parallel()
		o := publish(t, pgtest.Database(t), "\n"+eventLines(250)+" \r\n\n"+eventLines(260)+"{\n")
		if !strings.HasSuffix(o.stderr, "; published 500 events before that: resume from line 504\n") {
			t.Errorf("stderr: %s", o.stderr)
		}
	})
	t.Run("nothing is published of a bad first batch", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		publish(t, db, eventLines(2)+`{"n":1}`+"\n").fails(t, cli.ExitFailure, `line 3: unknown field "n"; nothing was published`)
		if n := query[int](t, db, eventCount); n != 0 {
			t.Errorf("%d events", n)
		}
	})
	t.Run("a line whose data is a whole envelope is named, unless it has a version", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		line := strings.Replace(eventLine(2), `{"n":2}`, `{"version":1,"data":{"n":2}}`, 1)
		publish(t, db, eventLine(1)+line).fails(t, cli.ExitFailure,
			`line 2: data is a whole envelope: give only what is in its "data", or add a version if you mean it; nothing was published`)
		publish(t, db, strings.Replace(line, `"data":`, `"version":1,"data":`, 1)).succeeds(t)
	})
	t.Run("an error of the database names the lines", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		execSQL(t, db, "ALTER TABLE events.outbox ADD CHECK (payload -> 'data' ->> 'n' <> '502')")
		o := publish(t, db, eventLines(600))
		if o.code != cli.ExitFailure || !strings.Contains(o.stderr, "lines 501 to 600: ") || !strings.Contains(o.stderr, "; published 500 events before that: resume from line 501\n") {
			t.Errorf("%d: %s", o.code, o.stderr)
		}
	})
	t.Run("without lines nothing happens, and it says so", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		for _, stdin := range []string{"", "\n", "\ufeff"} {
			o := publish(t, db, stdin)
			if o != (outcome{cli.ExitOK, "", "outbox: nothing was published: standard input had no events\n"}) {
				t.Errorf("%q: %+v", stdin, o)
			}
		}
	})
	t.Run("a slow stream is published as it comes, and can be interrupted", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		stdin, producer := io.Pipe()
		defer producer.Close()
		r := start(t, db, stdin, "publish")
		if _, err := io.WriteString(producer, eventLines(2)); err != nil {
			t.Fatal(err)
		}
		r.stdout.waitFor(t, lines(2))
		r.stop()
		if code := r.ends(t); code != cli.ExitFailure {
			t.Errorf("exit code %d", code)
		}
		if text := r.stderr.String(); text != "outbox: interrupted; published 2 events before that: resume from line 3\n" {
			t.Errorf("%q", text)
		}
	})
	t.Run("ends where its ids cannot be printed", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var stderr strings.Builder
		code := runCommandLine(t.Context(), []string{"publish"}, []string{"DATABASE_URL=" + db.URL}, strings.NewReader(eventLines(501)), brokenWriter{}, &stderr)
		if code != cli.ExitFailure || stderr.String() != "outbox: write to standard output: broken; published 500 events before that: resume from line 501\n" {
			t.Errorf("%d: %s", code, stderr.String())
		}
	})
}

// --lock-aggregate and --attribute apply to an event from flags and to each line of the input.
func TestPublishWaitsForTheLockUntilInterrupted(t *testing.T) {
	t.Parallel()
	for _, event := range [][]string{nil, {"--aggregate-type=invoice", "--aggregate-id", invoice, "--type=E", "--data=1"}} {
		args := append([]string{"publish", "--lock-aggregate", "--attribute=tenant=acme"}, event...)
		db := pgtest.Database(t)
		holder := db.Connect(t)
		_, err := holder.Exec(t.Context(), "BEGIN; SELECT events.publish('invoice', '"+invoice+"', 'E', lock_aggregate => true)")
		if err != nil {
			t.Fatal(err)
		}
		r := start(t, db, strings.NewReader(eventLines(1)), args...)
		pgtest.Eventually(t, func() error {
			if query[int](t, db, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'") == 0 {
				return errors.New("the command does not wait")
			}
			return nil
		})
		r.stop()
		code := r.ends(t)
		if code != cli.ExitFailure || r.stderr.String() != "outbox: interrupted; nothing was published\n" {
			t.Errorf("exit code %d: %s", code, r.stderr.String())
		}

		_ = holder.Close(t.Context())
		execute(t, eventLines(1), []string{"DATABASE_URL=" + db.URL}, args...).succeeds(t)
		tenants := query[string](t, db, "SELECT array_agg(payload #>> '{metadata,cloudevent,tenant}')::text FROM events.outbox")
		if tenants != "{acme}" {
			t.Errorf("the events have the tenants %s", tenants)
		}
	}
}

// The command waits for its turn, whose holder meanwhile publishes for the same aggregate.
func TestPublishPrintsTheIDThatTheEventKeeps(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "ALTER FUNCTION events.outbox_take_turns SET lock_timeout = 0")
	for _, event := range [][]string{nil, {"--lock-aggregate"}, {"--aggregate-type=invoice", "--aggregate-id", invoice, "--type=InvoicePaid", "--data=1"}} {
		holder := db.Connect(t)
		_, err := holder.Exec(t.Context(), "BEGIN; SELECT events.outbox_take_turns(ARRAY[uuid_hash('"+invoice+"')])")
		expect.NoError(t, err)
		r := start(t, db, strings.NewReader(eventLines(1)), append([]string{"publish"}, event...)...)
		pgtest.Eventually(t, func() error {
			return db.Pool.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'").Scan()
		})
		_, err = holder.Exec(t.Context(), "SELECT events.publish('invoice', '"+invoice+"', 'Sent'); COMMIT")
		expect.NoError(t, err)
		expect.MustEqual(t, "the exit code", r.ends(t), 0, r.stderr.String())
		kept := query[string](t, db, "SELECT max(id)::text FROM events.outbox WHERE event_type = 'InvoicePaid'")
		expect.Equal(t, "the printed id", r.stdout.String(), kept+"\n")
	}
}

type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, errors.New("broken") }

var errBroken = errors.New("broken")

func eventLine(n int) string {
	return fmt.Sprintf(`{"aggregate_type":"invoice","aggregate_id":"018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091","type":"InvoicePaid","data":{"n":%d}}`+"\n", n)
}

// eventLines returns lines 1 to n.
func eventLines(n int) string {
	var text strings.Builder
	for i := range n {
		text.WriteString(eventLine(i + 1))
	}
	return text.String()
}
