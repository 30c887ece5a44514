package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "pause", "analytics").fails(t, cli.ExitFailure, `there is no subscriber "analytics": no worker has run yet`)
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('analytics'), ('receipts')")
	outboxOn(t, db, "pause", "analysis").fails(t, cli.ExitFailure, `there is no subscriber "analysis"; the known ones are analytics, receipts`)
	outboxOn(t, db, "pause").fails(t, cli.ExitUsage, "give the name of one subscriber")

	if o := outboxOn(t, db, "pause", "analytics").succeeds(t); !strings.HasPrefix(o.stdout, "analytics has been paused since 20") {
		t.Errorf("%s", o.stdout)
	}
	if o := outboxOn(t, db, "status").succeeds(t); !strings.Contains(o.stdout, "\nanalytics is paused\n") || !strings.Contains(o.stdout, "    outbox resume analytics\n") {
		t.Errorf("%s", o.stdout)
	}
	if o := outboxOn(t, db, "resume", "analytics").succeeds(t); o.stdout != "analytics gets events again\n" {
		t.Errorf("%s", o.stdout)
	}
	if o := outboxOn(t, db, "status").succeeds(t); strings.Contains(o.stdout, "paused") {
		t.Errorf("%s", o.stdout)
	}
}

func TestSubscriberCommands(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('analytics'), ('receipts')")
	execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at, occurred_at)
		SELECT 'order', md5((i % 2)::text)::uuid, 'Placed', '{}', now(), now() - i * interval '1 day' FROM generate_series(0, 9) i`)
	run := func(want string, args ...string) {
		t.Helper()
		if o := outboxOn(t, db, append([]string{"subscriber"}, args...)...).succeeds(t); o.stdout != want+"\n" {
			t.Errorf("%q", o.stdout)
		}
	}
	fails := func(code int, want string, args ...string) {
		t.Helper()
		outboxOn(t, db, append([]string{"subscriber"}, args...)...).fails(t, code, want)
	}
	fails(cli.ExitUsage, "needs one of the commands forget, list, rename, replay")
	fails(cli.ExitUsage, "a start time is required", "replay", "analytics")
	fails(cli.ExitUsage, `"yesterday" is neither a time`, "replay", "analytics", "--since", "yesterday")
	fails(cli.ExitFailure, `there is no subscriber "analysis"; the known ones are analytics, receipts`, "replay", "analysis", "--since", "2d", "--yes")
	run("analytics would get 3 events of 2 aggregates again", "replay", "analytics", "--since", "60h", "--dry-run")
	run("analytics gets 3 events of 2 aggregates again", "replay", "analytics", "--since", "60h", "--yes")
	// Repeating the replay is harmless.
	run("analytics gets 10 events of 2 aggregates again", "replay", "analytics", "--since", "2001-02-03", "--yes")
	if o := outboxOn(t, db, "status").succeeds(t); !strings.Contains(o.stdout, "no worker   10") {
		t.Errorf("%s", o.stdout)
	}
	fails(cli.ExitUsage, "give the name of a subscriber, and the new one", "rename", "analytics")
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('statistics')")
	run("statistics is now analytics", "rename", "statistics", "analytics", "--yes") // The merge keeps the replay.
	run("analytics is now reports", "rename", "analytics", "reports")
	fails(cli.ExitFailure, "reports has not received 10 events, and has 0 dead letters: confirm with --yes", "forget", "reports")
	run("removed reports", "forget", "reports", "--yes")
	execSQL(t, db, `INSERT INTO events.outbox_owed
		SELECT id, 'receipts', aggregate_type, aggregate_id, false, 10, 'refused', 'infinity' FROM events.outbox LIMIT 1`)
	fails(cli.ExitFailure, "receipts has not received 0 events, and has 1 dead letter", "forget", "receipts")
	execSQL(t, db, "DELETE FROM events.outbox_owed")
	run("removed receipts", "forget", "receipts")
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name) VALUES ('receipts')")
	fails(cli.ExitFailure, `there is no subscriber "reports"; the known ones are receipts`, "forget", "reports")
}

// Of three events, mail has handled the first two. The paused subscriber has none.
func TestResendBesidePausedSubscriber(t *testing.T) {
	t.Parallel()
	for _, choice := range []string{"--all --subscriber mail", "--newer-than 1h --subscriber mail", "--all", "1 2"} {
		t.Run(choice, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			insert(t, db, 3)
			execSQL(t, db, `INSERT INTO events.outbox_subscriber (name, since) VALUES ('mail', '-infinity'), ('other', '-infinity');
				INSERT INTO events.outbox_mark VALUES ('mail', 0, B'011'::bit(1024))`)
			outboxOn(t, db, "pause", "other")
			if o := outboxOn(t, db, "events", "resend", "--all", "--subscriber", "other", "--yes").succeeds(t); !strings.Contains(o.stdout, "nothing to do") {
				t.Errorf("for the subscriber that has no event: %q", o.stdout)
			}
			outboxOn(t, db, "events", "resend", "1", "3", "--yes").fails(t, cli.ExitFailure, "event 3 is", "not published")

			outboxOn(t, db, strings.Fields("events resend --yes "+choice)...).succeeds(t)
			owed := query[string](t, db, "SELECT coalesce(string_agg(subscriber || outbox_id, ' ' ORDER BY outbox_id), '') FROM events.outbox_owed")
			if owed != "mail1 mail2" {
				t.Errorf("sent again: %q, want the first two events to mail", owed)
			}
		})
	}
}

func TestResendWhileAnotherGroupIsDown(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	execSQL(t, db, `INSERT INTO events.outbox_group VALUES ('up', 1), ('down', 2);
		INSERT INTO events.outbox_subscriber (name, group_name, since) SELECT name || '/a', name, '-infinity' FROM events.outbox_group;
		INSERT INTO events.outbox_mark VALUES ('up/a', 0, B'01'::bit(1024))`)
	outboxOn(t, db, "events", "resend", "1", "--subscriber", "down/a", "--yes").fails(t, cli.ExitFailure, "not published")
	if o := outboxOn(t, db, "events", "resend", "1", "--subscriber", "up/a", "--yes").succeeds(t); o.stdout != "sending 1 event again\n" {
		t.Error(o.stdout)
	}
}
