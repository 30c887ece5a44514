package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// twoSubscribers returns a database with the subscribers "mail" in g, and "books/ledger". The
// function delivers their events.
func twoSubscribers(t *testing.T, g workerGroup) (db *pgtest.DB, drain func()) {
	db = pgtest.Database(t)
	drain = func() {
		for group, sink := range map[workerGroup]string{g: "mail", "books": "ledger"} {
			o := outboxOn(t, db, "run", "--once", group.flag(), "--sink", sink+"=discard")
			if o.code != cli.ExitOK {
				t.Fatalf("%+v", o)
			}
		}
	}
	drain()
	return db, drain
}

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// The commands that a withdrawal prints select its own dead letters, and no others.
func TestWithdraw(t *testing.T) {
	t.Parallel()
	inBothGroups(t, func(t *testing.T, g workerGroup) {
		db, _ := twoSubscribers(t, g)
		run := func(line string) string {
			t.Helper()
			return outboxOn(t, db, strings.Fields(line)...).succeeds(t).stdout
		}
		insert(t, db, 4)
		run("events pass 1 --state pending --yes")
		run("events pass 2 --subscriber books/ledger --yes")
		const dead = "SELECT count(*) FROM events.outbox_failures WHERE dead"

		const withdraw = "events pass --state pending --type InvoicePaid"
		counts := []string{"books/ledger: 2 events", g.subscriber("mail") + ": 3 events", "dead retry"}
		wantText(t, run(withdraw+" --dry-run"), append(counts, "would give up 3 pending events")...)
		eventually(t, db, 3, dead)
		said := run(withdraw + " --yes")
		wantText(t, said, append(counts, "made 5 dead letters")...)
		eventually(t, db, 8, dead)

		printed := regexp.MustCompile("`outbox (dead \\w+ --action .*)`").FindAllStringSubmatch(said, -1)
		wantText(t, run(printed[0][1]+" --subscriber books/ledger --yes"), "retrying 2 events")
		wantText(t, run(printed[1][1]+" --yes"), "discarded 3 dead letters")
		eventually(t, db, 3, dead)

		insert(t, db, 1)
		wantText(t, run(withdraw+" --dry-run"), "that are retrying will still be sent")
		outboxOn(t, db, "dead", "discard", "--yes", "--action", "00000000-0000-0000-0000-000000000000").
			fails(t, cli.ExitFailure, "no such action: nothing was changed")
		outboxOn(t, db, "dead", "discard", "--yes", "--action", "").fails(t, cli.ExitUsage, "UUID")
		outboxOn(t, db, "events", "pass", "1", "--state", "held", "--yes").fails(t, cli.ExitFailure, "is dead, not held")
	})
}

// A script must not go on as if a misspelt subscriber had no events.
func TestUnknownSubscriberFails(t *testing.T) {
	t.Parallel()
	db := unfinishedWork(t)
	lines := []string{"group forget-standby shop", "group forget-standby shop --yes", "events list", "dead list", "dead list -o json"}
	for _, command := range []string{
		"dead retry", "dead retry 2", "dead discard", "events retry", "events resend", "events resend 1", "events pass",
		"events pass --state pending", "events pass --state unpublished", "dead retry --type None",
	} {
		lines = append(lines, command+" --yes", command+" --dry-run")
	}
	for _, line := range lines {
		t.Run(line, func(t *testing.T) {
			outboxOn(t, db, strings.Fields(line+" --subscriber shop/mial")...).fails(t, cli.ExitFailure, `no subscriber "shop/mial"`, "shop/mail")
		})
	}
}

func TestNoEventsMatch(t *testing.T) {
	t.Parallel()
	db, drain := twoSubscribers(t, "app")
	insert(t, db, 1)
	drain()
	insert(t, db, 1)
	for line, want := range map[string][]string{
		"events discard --type InvoicePaid":           {"state dead", "pending or published", "events pass"},
		"events pass --type InvoicePaid":              {"state retrying", "pending or published", "--state"},
		"events pass --type InvoicePaid --state held": {"state held", "pending or published"},
		"events retry --subscriber app/mail":          {"state retrying or dead", "are pending\n"},
		"events resend --type Invoice*":               {"state published", "pattern"},
		"dead retry --type InvoicePaid,Voided":        {"state dead", "list"},
	} {
		check := outcome.succeeds
		if line == "events pass --type InvoicePaid" {
			check = outcome.leavesPending
		}
		wantText(t, check(outboxOn(t, db, strings.Fields(line+" --yes")...), t).stdout, want...)
		wantText(t, check(outboxOn(t, db, strings.Fields(line+" --dry-run")...), t).stdout, want[1:]...)
	}
	wantText(t, outboxOn(t, db, "events", "list", "--type", "Invoice*").stderr, "pattern")
}
