package main

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// shownIDs returns the ids that lines of `outbox tail` have, in their order.
func shownIDs(t *testing.T, text string) (ids []int64) {
	t.Helper()
	for line := range strings.Lines(text) {
		if !strings.HasSuffix(line, "\n") {
			break // not written to the end
		}
		id, err := strconv.ParseInt(strings.Fields(line)[1], 10, 64)
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		ids = append(ids, id)
	}
	return ids
}

// startTail starts `outbox tail`, and waits until it has shown the events that are there.
func startTail(t *testing.T, db *pgtest.DB, there int, args ...string) *running {
	t.Helper()
	r := start(t, db, strings.NewReader(""), append([]string{"tail"}, args...)...)
	r.stdout.waitFor(t, lines(there))
	return r
}

func TestTail(t *testing.T) {
	t.Parallel()

	t.Run("shows the newest, then each new one, a late commit too", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		before := insert(t, db, 5)
		early, err := db.Connect(t).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var late int64
		if err := early.QueryRow(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			VALUES ('invoice', $1, 'Late', '{"version": 1, "data": {"text": "\u001b\u202e"}}') RETURNING id`, invoice).Scan(&late); err != nil {
			t.Fatal(err)
		}
		last := insert(t, db, 1)
		r := startTail(t, db, 3, "--lines", "3")
		want := append(before[3:], last...)
		if got := shownIDs(t, r.stdout.String()); !slices.Equal(got, want) {
			t.Errorf("begins with %v, want %v", got, want)
		}
		new := insert(t, db, 1)
		r.stdout.waitFor(t, lines(4))
		if err := early.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		text := r.stdout.waitFor(t, lines(5))
		want = append(want, new[0], late)
		if got := shownIDs(t, text); !slices.Equal(got, want) {
			t.Errorf("shows %v, want %v", got, want)
		}
		if !strings.Contains(text, "  Late         invoice/"+invoice+`  {"text": "\u001b `) || strings.ContainsAny(text, "\x1b\u202e") {
			t.Errorf("%q", text)
		}
		r.stop()
		if code := r.ends(t); code != cli.ExitOK || r.stderr.String() != "" {
			t.Errorf("exit code %d: %s", code, r.stderr)
		}
	})

	t.Run("takes nothing from a worker, and shows what the worker prints", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		ids := insert(t, db, 1)
		r := startTail(t, db, 1, "-o", "json", "-f")
		ids = append(ids, insert(t, db, 19)...)
		r.stdout.waitFor(t, lines(20))
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL AND retry_count = 0"); n != 20 {
			t.Errorf("%d of 20 events are left to a worker", n)
		}
		w := startWorker(t, db, "--sink", "stdout") // the owner at once
		w.stdout.waitFor(t, lines(20))
		sorted := func(o *output) []string { return slices.Sorted(strings.Lines(o.String())) }
		if !slices.Equal(sorted(r.stdout), sorted(w.stdout)) {
			t.Errorf("%s\nis not what the worker prints:\n%s", r.stdout, w.stdout)
		}
		eventually(t, db, len(ids), deliveredEvents)
		if o := outboxOn(t, db, "status", "-o", "json").succeeds(t); !strings.Contains(o.stdout, `"standbys": 0`) {
			t.Errorf("it counts as a worker: %s", o.stdout)
		}
	})

	t.Run("a filter", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		add := func(aggregateType, aggregate, eventType string) int64 {
			return query[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				VALUES ($1, $2, $3, '"no envelope"') RETURNING id`, aggregateType, aggregate, eventType)
		}
		other := uuid.NewString()
		addAll := func() [4]int64 {
			return [4]int64{add("invoice", invoice, "Paid"), add("invoice", invoice, "Sent"), add("invoice", other, "Paid"), add("order", invoice, "Paid")}
		}
		old := addAll()
		tails := map[*running][]int{
			startTail(t, db, 2, "--type", "Paid", "-n", "2"):                         {2, 3, 4, 6, 7},
			startTail(t, db, 1, "--aggregate", "invoice", "-n", "1"):                 {2, 4, 5, 6},
			startTail(t, db, 1, "--aggregate", "invoice/"+invoice, "--type", "Sent"): {1, 5},
		}
		new := addAll()
		ids := append(old[:], new[:]...)
		for r, positions := range tails {
			var want []int64
			for _, i := range positions {
				want = append(want, ids[i])
			}
			if got := shownIDs(t, r.stdout.waitFor(t, lines(len(want)))); !slices.Equal(got, want) {
				t.Errorf("%v, want %v", got, want)
			}
		}
	})

	t.Run("without --follow it ends after the newest", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		outboxOn(t, db, "tail", "--follow=false").succeeds(t)
		ids := insert(t, db, 1200)
		if o := outboxOn(t, db, "tail", "--follow=false", "-n0").succeeds(t); o.stdout != "" {
			t.Errorf("%s", o.stdout)
		}
		if got := shownIDs(t, outboxOn(t, db, "tail", "--follow=false", "-n", "1100").succeeds(t).stdout); !slices.Equal(got, ids[100:]) {
			t.Errorf("%d events, want the newest 1100", len(got))
		}
	})

	t.Run("large payloads come in parts", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		// Disable compression.
		execSQL(t, db, "ALTER TABLE events.outbox ALTER payload SET STORAGE EXTERNAL")
		execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'thing', gen_random_uuid(), 'Large', jsonb_build_object('version', 1, 'data', repeat('x', 3000000)) FROM generate_series(1, 4)`)
		o := outboxOn(t, db, "tail", "--follow=false").succeeds(t)
		if got := shownIDs(t, o.stdout); !slices.Equal(got, []int64{1, 2, 3, 4}) || len(o.stdout) < 12_000_000 {
			t.Errorf("%v in %d bytes", got, len(o.stdout))
		}
	})

	t.Run("a table that is emptied begins anew", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db, 3)
		r := startTail(t, db, 3)
		for round := range 3 {
			execSQL(t, db, "TRUNCATE events.outbox RESTART IDENTITY CASCADE")
			insert(t, db, 3) // at once: only the ids and the file can show it
			r.stdout.waitFor(t, lines(3*(round+2)))
		}
		execSQL(t, db, "VACUUM FULL events.outbox") // the events stay the same
		insert(t, db, 1)
		if got := shownIDs(t, r.stdout.waitFor(t, lines(13))); !slices.Equal(got, []int64{1, 2, 3, 1, 2, 3, 1, 2, 3, 1, 2, 3, 4}) {
			t.Errorf("%v", got)
		}
	})

	t.Run("a wrong command line is told in one line", func(t *testing.T) {
		t.Parallel()
		for line, want := range map[string]string{
			"-n -1":                 `"-1" is not a whole number between 0 and`,
			"--aggregate invoice/":  "is not TYPE/ID",
			"--state lost":          `"lost" is not one of pending`,
			"--failed --state dead": "give either --failed or --state",
		} {
			execute(t, "", []string{nowhere}, append([]string{"tail"}, strings.Fields(line)...)...).fails(t, cli.ExitUsage, want)
		}
		outboxOn(t, pgtest.EmptyDatabase(t), "tail").fails(t, cli.ExitFailure, "run `outbox migrate up`")
	})
}

// Each event is shown once, although publishers commit late or roll back, events are deleted, and
// connections break.
func TestTailThroughTrouble(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	committed := insert(t, db, 3)
	r := startTail(t, db, 3)

	const (
		publishers = 8
		each       = 60
	)
	var publishing sync.WaitGroup
	var mu sync.Mutex
	for p := range publishers {
		conn := db.Connect(t)
		random := rand.New(rand.NewPCG(uint64(p), 1))
		publishing.Go(func() {
			for range each {
				tx, err := conn.Begin(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				var ids []int64
				for range 1 + random.IntN(3) {
					var id int64
					if err := tx.QueryRow(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
						VALUES ('thing', gen_random_uuid(), 'Happened', '{}') RETURNING id`).Scan(&id); err != nil {
						t.Error(err)
						return
					}
					ids = append(ids, id)
				}
				if _, err := tx.Exec(t.Context(), "SELECT pg_sleep($1)", random.ExpFloat64()/50); err != nil {
					t.Error(err)
					return
				}
				if random.IntN(4) == 0 {
					_ = tx.Rollback(t.Context())
					continue
				}
				if err := tx.Commit(t.Context()); err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				committed = append(committed, ids...)
				mu.Unlock()
			}
		})
	}
	published := make(chan struct{})
	go func() {
		publishing.Wait()
		close(published)
	}()
	ended := 0
	for trouble := true; trouble; {
		select {
		case <-published:
			trouble = false
		case <-time.After(100 * time.Millisecond):
		}
		ended += query[int](t, db, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'outbox/tail'")
		execSQL(t, db, "DELETE FROM events.outbox WHERE id = ANY ($1)", shownIDs(t, r.stdout.String()))
	}

	slices.Sort(committed)
	got := shownIDs(t, r.stdout.waitFor(t, lines(len(committed))))
	inserted := insert(t, db, 1) // a repetition would come before this one
	r.stdout.waitFor(t, contains(fmt.Sprintf("  %d  ", inserted[0])))
	if all := shownIDs(t, r.stdout.String()); len(all) != len(committed)+1 {
		t.Errorf("%d lines, want %d", len(all), len(committed)+1)
	}
	slices.Sort(got)
	if !slices.Equal(got, committed) {
		t.Errorf("shown %v, want %v", got, committed)
	}
	text := r.stderr.String()
	if ended == 0 || !strings.Contains(text, "outbox: cannot read events, trying again: ") || !strings.Contains(text, "outbox: reading events again\n") {
		t.Errorf("after %d ended sessions: %s", ended, text)
	}
}

func TestTailWithoutAReader(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T) (*pgtest.DB, io.ReadCloser, *output, func(os.Signal) int) {
		t.Helper()
		db := pgtest.Database(t)
		insert(t, db, 1)
		cmd := process(t, []string{"DATABASE_URL=" + db.URL}, "tail")
		stdout, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		stderr := begin(t, cmd)
		return db, stdout, stderr, func(signal os.Signal) int {
			if signal != nil {
				send(t, cmd, signal)
			}
			return exitCode(t, cmd)
		}
	}
	t.Run("it ends, though nothing happens that it could write", func(t *testing.T) {
		t.Parallel()
		_, stdout, stderr, end := begin(t)
		if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		if err := stdout.Close(); err != nil {
			t.Fatal(err)
		}
		if code := end(nil); code != cli.ExitBrokenPipe || stderr.String() != "" {
			t.Errorf("exit code %d: %s", code, stderr)
		}
	})
	t.Run("one that pauses holds up nobody, and not the end", func(t *testing.T) {
		t.Parallel()
		db, _, stderr, end := begin(t)
		insert(t, db, 10_000) // more than a pipe holds
		const idle = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'outbox/tail'
			AND state = 'idle' AND query LIKE '%name: ShownEvents%' AND backend_xmin IS NULL`
		eventually(t, db, 1, idle)
		if code := end(syscall.SIGINT); code != cli.ExitOK || stderr.String() != "" {
			t.Errorf("exit code %d: %s", code, stderr)
		}
	})
}
