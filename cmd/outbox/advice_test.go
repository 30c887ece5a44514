package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
)

// advises checks the output of a command line. A text that begins with "!" must be absent.
func advises(t *testing.T, db *pgtest.DB, line string, texts ...string) outcome {
	t.Helper()
	o := outboxOn(t, db, arguments(line)...)
	all := words.SingleSpaced(o.stdout + o.stderr)
	for _, text := range texts {
		if words, absent := strings.CutPrefix(text, "!"); strings.Contains(all, words) == absent {
			t.Errorf("%s: want %q in\n%s%s", line, text, o.stdout, o.stderr)
		}
	}
	return o
}

// A different program under an existing subscriber name would consume that subscriber's events.
func TestAdviceStartsNoOtherProgram(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	both := func(texts ...string) {
		t.Helper()
		advises(t, db, "status", append(texts, "!outbox run")...)
		advises(t, db, "doctor", append(texts, "!outbox run")...)
		// Forgetting must never be the first advice.
		advises(t, db, "status -o json", `!"do": "outbox group forget`, `!"do": "outbox subscriber forget`)
	}
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('ledger', '{*}'), ('mail', '{*}')")
	insert(t, db, 1)
	both("program again")
	advises(t, db, "group rename '' billing").succeeds(t)
	both("Start its program again", "outbox group forget billing")
	advises(t, db, "events show 1", "billing/ledger has no worker")

	startWorker(t, db, "--group", "billing", "--sink", "stray=stdout", "--sink-unrelated-subscriber", "stray=ledger", "--sink-unrelated-subscriber", "stray=mail").stdout.waitFor(t, lines(1))
	both("program again", "outbox subscriber forget billing/ledger")
	advises(t, db, "events show 1", "billing/ledger is missing")

	startWorker(t, db, "--group", "billing", "--sink", "ledger=discard")
	eventually(t, db, 2, `SELECT count(DISTINCT pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE locktype = 'advisory' AND datname = current_database() AND application_name LIKE 'outbox/owner%'`)
	both("stdout) delivers", "discard) stands by", "!forget", "!stop it")
}

// The unnamed group does not record whether a subscriber existed when an event was published.
func TestAdviceOnALateAndPausedSubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now()")
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('mail', now())")
	startWorker(t, db, inUnnamedGroup, "--sink", "mail=discard")
	insert(t, db, 1)
	advises(t, db, "events show 1", "mail: unknown", "!has it", "!paused")
	advises(t, db, "events show 2", "mail is paused")
	pgtest.Eventually(t, func() error { // a check can time out if the machine is busy
		if o := advises(t, db, "doctor", "mail is paused", "outbox status"); o.code != cli.ExitOK || o.stderr != "" {
			return fmt.Errorf("exit code %d: %s%s", o.code, o.stdout, o.stderr)
		}
		return nil
	})
}

func TestAdviceOnAttemptsThatDoNotCount(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 2)
	execSQL(t, db, `UPDATE events.outbox SET last_error = 'later', next_retry_at = now() + interval '1 h';
		INSERT INTO events.outbox_minute VALUES (date_trunc('minute', now()), gen_random_uuid(), '{"calls": {"T": {"app/hook": {"all": 1}}}}')`)
	workerGroup(testGroup).adoptFailures(t, db, "hook")
	startWorker(t, db, "--sink", "hook=discard")
	eventually(t, db, true, "SELECT EXISTS (SELECT FROM events.outbox_subscriber WHERE retry_schedule IS NOT NULL)")
	advises(t, db, "status", "did not count", "!first event becomes a dead letter", "!events retry")
	execSQL(t, db, "UPDATE events.outbox_owed SET retry_count = 1, last_error = '500 Oops'")
	advises(t, db, "status", "!did not count", "first event becomes a dead letter", "events retry")
}

func TestAdviceAfterARename(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, `SELECT events.publish('order', 1, 'Placed') FROM generate_series(1, 4);
		INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
		UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE id = 1;
		INSERT INTO events.outbox_attempt SELECT 1, 'mail', now() - i * interval '1 s', 1, '500' FROM generate_series(1, 2) i`)
	for _, line := range []string{"group rename '' app", "subscriber rename app/mail app/post"} {
		advises(t, db, line).succeeds(t)
		advises(t, db, "dead show 1", "dead, 2 attempts failed")
	}
	for _, line := range []string{"dead retry --dry-run", "dead retry --yes", "events resend --dry-run", "dead list", "dead retry 1 --yes"} {
		advises(t, db, line+" --subscriber post").fails(t, cli.ExitFailure, "the known ones are app/post")
	}
	advises(t, db, "events pass --dry-run --subscriber app/post").leavesPending(t)
	advises(t, db, "group forget app", "has not received 3 events, and has 1 dead letter")
}

func TestAdviceGivesAnOperatorNoGrants(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	o := execute(t, "", []string{"DATABASE_URL=" + db.URL + "&role=pg_read_all_data"}, "doctor")
	if !strings.Contains(o.stdout, "? role pg_read_all_data is not set up for a worker") || strings.Contains(o.stdout, " ON events.") {
		t.Error(o.stdout, o.stderr)
	}
}
