package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestForgetStandby(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "group", "forget-standby", "shop").fails(t, cli.ExitFailure, "there is no such group")
	execSQL(t, db, `INSERT INTO events.outbox_group VALUES ('shop', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since) VALUES ('shop/mail', 'shop', '{Placed}', '{Placed}', '-infinity');
		INSERT INTO events.outbox_period VALUES ('shop/mail', 1, 'shop', now(), '{Placed}', '{Paid}', '{[2,)}', '-infinity');
		SELECT events.publish('order', 1, t) FROM unnest('{Paid,Paid,Placed,Paid}'::text[]) t`)
	outboxOn(t, db, "group", "rename", "shop", "store").succeeds(t)

	status := outboxOn(t, db, "status").succeeds(t).stdout
	for _, want := range []string{"2 events wait for a new version of store/mail", "    outbox group forget-standby store --subscriber store/mail --type Paid\n"} {
		if !strings.Contains(status, want) {
			t.Errorf("%q is not in:\n%s", want, status)
		}
	}
	for _, want := range []string{
		"forgot the subscription of store/mail to Paid, with 2 events\n",
		"no events wait for a standby of group store\n",
	} {
		said := outboxOn(t, db, "group", "forget-standby", "store", "--yes").succeeds(t).stdout
		if said != want {
			t.Errorf("it says %q, want %q", said, want)
		}
	}
}

func TestForgetStandbyOfOneSubscriberAndType(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, `INSERT INTO events.outbox_group VALUES ('shop', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, known_types, since)
		VALUES ('shop/audit', 'shop', '{Placed}', '{Placed}', '{*}', '-infinity'), ('shop/mail', 'shop', '{Placed}', '{Placed}', '{Paid}', '-infinity');
		INSERT INTO events.outbox_period VALUES ('shop/audit', 1, 'shop', now(), '{Placed}', '{*}', '{(,)}', '-infinity'),
			('shop/mail', 1, 'shop', now(), '{Placed}', '{P*,Paid}', '{(,)}', '-infinity');
		SELECT events.publish('order', 1, t) FROM unnest('{Paid,Paid,Placed,Packed}'::text[]) t`)
	forget := func(flags, want string) {
		t.Helper()
		advises(t, db, "group forget-standby shop --yes "+flags, want)
	}
	const catchAll = "SELECT count(*) FROM events.outbox_subscriber WHERE '*' = ANY (known_types)"

	// A slip must not end all waits.
	forget("--subscriber=", "it is empty")
	forget("--type=", "no such events wait")
	forget("--subscriber shop/", "there is no subscriber")
	forget("--subscriber shop/mail --type Packed", "no such events wait")

	forget("--subscriber shop/mail --type P*", "forgot the subscription of shop/mail to P*, with 1 event")
	advises(t, db, "status", "2 events wait for a new version of shop/mail", "3 events wait for a new version of shop/audit")
	forget("--subscriber mail", "forgot the subscription of shop/mail to Paid, with 2 events")
	eventually(t, db, 1, catchAll)
	forget("--type *", "forgot the subscription of shop/audit to *, with 3 events")
	eventually(t, db, 0, catchAll)
	eventually(t, db, 0, "SELECT count(*) FROM events.outbox_period")
}

func TestRetireOwnPoller(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	execSQL(t, db, `INSERT INTO events.outbox_subscriber (name) VALUES ('own-poller');
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, retry_count)
		SELECT 'order', gen_random_uuid(), 'Paid', '{}', now() - interval '1 hour', attempts FROM unnest('{0,10}'::int[]) attempts`)
	status := outboxOn(t, db, "status").succeeds(t).stdout
	if !strings.Contains(status, "own-poller is behind") || !strings.Contains(status, "    outbox subscriber forget own-poller\n") {
		t.Errorf("%s", status)
	}
	outboxOn(t, db, "group", "rename", "", "billing").fails(t, cli.ExitFailure, "stands for your own poller")
	outboxOn(t, db, "subscriber", "rename", "own-poller", "mail").fails(t, cli.ExitFailure, "stands for your own poller")

	outboxOn(t, db, "subscriber", "forget", "own-poller").succeeds(t)
	states := query[string](t, db, "SELECT string_agg(COALESCE(next_retry_at::text, 'pending'), ' ' ORDER BY id) FROM events.outbox WHERE published_at IS NULL")
	if states != "pending infinity" {
		t.Errorf("the poller's events are %s", states)
	}
}
