package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestBareUUIDSelectsItsAggregate(t *testing.T) {
	t.Parallel()
	const (
		shared  = "aaaaaaaa-0000-4000-8000-000000000000" // an id under two types
		tenant  = "BBBBBBBB-0000-4000-8000-000000000000" // a type of three aggregates, and an id
		unknown = "cccccccc-0000-4000-8000-000000000000"
	)
	db := pgtest.Database(t)
	execSQL(t, db, `SELECT events.publish(t, k, state, '{"n": 1}')
		FROM unnest($1::text[], $2::text[]) a(t, k), unnest('{Sent,Lost,Late}'::text[]) state`,
		[]string{"invoice", "user", "cart", tenant, tenant, tenant, "tenant"}, []string{invoice, shared, shared, "1", "2", "3", tenant})
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}')")
	execSQL(t, db, `UPDATE events.outbox SET published_at = now() WHERE event_type = 'Sent';
		UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE event_type = 'Lost';
		UPDATE events.outbox SET retry_count = 1, next_retry_at = now() + interval '1 h' WHERE event_type = 'Late'`)

	for name, aggregates := range map[string]int{
		invoice: 1, strings.ToUpper(invoice): 1, strings.ReplaceAll(invoice, "-", ""): 1, "{" + invoice + "}": 1,
		shared: 2, "cart/" + shared: 1, tenant: 3, "tenant/" + tenant: 1, unknown: 0,
	} {
		for _, command := range []string{"events list", "events list --data n=1", "dead list", "tail --follow=false"} {
			o := advises(t, db, command+" --aggregate "+name)
			if o.code != cli.ExitOK || strings.Count(o.stdout, "Lost") != aggregates {
				t.Errorf("%s --aggregate %s: %+v", command, name, o)
			}
		}
		for _, command := range []string{"dead retry", "dead discard", "events pass", "events resend"} {
			advises(t, db, command+" --dry-run --aggregate "+name, fmt.Sprintf(" %d ", aggregates)).succeeds(t)
		}
	}

	// An erasure keeps no copy, so it guesses no type.
	outboxOn(t, db, "erase", "--yes", "--aggregate", invoice).fails(t, cli.ExitUsage, "TYPE/ID")
	advises(t, db, "dead discard --yes --aggregate "+shared).succeeds(t)
	advises(t, db, "dead list", invoice, tenant, "!"+shared)
}
