package main

import (
	"regexp"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestShowCountsAttemptsAfterACrashAndARetry(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, `INSERT INTO events.outbox_subscriber (name, types, patterns, retry_schedule)
		VALUES ('mail', '{*}', '{%}', '{"attempts": 5}')`)
	insert(t, db, 1)
	execSQL(t, db, `UPDATE events.outbox SET retry_count = 2, last_error = 'no', next_retry_at = now();
		INSERT INTO events.outbox_attempt VALUES (1, 'mail', now(), 1, 'no')`)
	advises(t, db, "events show 1", "2 attempts failed", "3 attempts left", "not all are recorded", "!attempt 1")

	execSQL(t, db, "UPDATE events.outbox SET retry_count = 10") // a retried dead letter
	advises(t, db, "status", "1 has failed.", "!10 times")
}

func TestShowAnswersForEachSubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, `INSERT INTO events.outbox_subscriber (name, types, patterns)
		VALUES ('a;b', '{*}', '{%}'), ('c', '{*}', '{%}'), ('mail', '{*}', '{%}'), ('search', '{Odd}', '{Odd}')`)
	insert(t, db, 1)
	execSQL(t, db, `UPDATE events.outbox SET published_at = now();
		INSERT INTO events.outbox_owed
		SELECT id, name, aggregate_type, aggregate_id, false, 10, 'no', 'infinity' FROM events.outbox, unnest('{a;b,c}'::text[]) name;
		INSERT INTO events.outbox_attempt VALUES
			(1, 'c', now(), 1, '502', NULL, true),
			(1, 'c', now() + '1 s', 1, 'panic: no', 'main.earlier()', false),
			(1, 'c', now() + '2 s', 1, 'panic: no', E'main.send()\n\tmail.go:17\x1b[2J', false)`)
	advises(t, db, "events show 1 -o json", `"answer": "delivered"`, `"answer": "not_subscribed"`, `"stack": "main.send()`, `"has":`)
	shown := advises(t, db, "events show 1", "mail: delivered", "search: not subscribed", "c: dead, 2 attempts failed",
		"--subscriber 'a;b'", "used no attempt", "main.send() mail.go:17", "!main.earlier", "!\x1b")

	retry := regexp.MustCompile(`outbox (events retry .*)`).FindStringSubmatch(shown.stdout)[1]
	advises(t, db, retry+" --yes").succeeds(t)
	eventually(t, db, "c", "SELECT string_agg(subscriber, ' ') FROM events.outbox_owed WHERE next_retry_at = 'infinity'")
}

func TestShowOffersNoRetryWithoutASubscriber(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	execSQL(t, db, `UPDATE events.outbox SET published_at = now();
		INSERT INTO events.outbox_owed SELECT id, '', aggregate_type, aggregate_id, false, 10, 'no subscriber', 'infinity' FROM events.outbox`)
	advises(t, db, "dead show 1", "(nobody): dead", "start a worker that subscribes", "outbox events discard 1", "!events retry")
}
