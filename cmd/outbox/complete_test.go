package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// completions returns what a shell offers for the last word of a command line.
func completions(t *testing.T, variables []string, line string) []string {
	t.Helper()
	o := execute(t, "", variables, append([]string{"__complete"}, strings.Split(line, " ")...)...)
	end := strings.LastIndex(o.stdout, ":")
	// The directive must disable file name completion.
	if directive := strings.TrimSpace(o.stdout[end:]); o.code != cli.ExitOK || directive != ":4" && directive != ":36" {
		t.Errorf("%s: exit code %d, %q", line, o.code, o.stdout)
	}
	if strings.Count(o.stderr, "\n") > 1 { // cobra has a line of its own
		t.Errorf("%s: %s", line, o.stderr)
	}
	return strings.Split(strings.TrimSuffix(o.stdout[:end], "\n"), "\n")
}

func TestCompletion(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 4)
	execSQL(t, db, "UPDATE events.outbox SET occurred_at = now() - interval '2 h'")
	execSQL(t, db, "UPDATE events.outbox SET event_type = 'Order Paid', aggregate_type = 'order', retry_count = 1, next_retry_at = now() + interval '1 h' WHERE id = $1", ids[1])
	execSQL(t, db, `INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ('InvoicePaid', '{invoice}', '{}', '{}', '{}'), ('Order Paid', '{order, invoice}', '{}', '{}', '{}'), (E'bad\x1b[2J\n', '{}', '{}', '{}', '{}')`)
	makeDeadLetters(t, db, "boom", ids[0], ids[2])
	execSQL(t, db, "INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('analytics', '2026-12-17 03:14:00Z'), ('receipts', NULL)")
	dead := func(i int) string { return fmt.Sprintf("%d\tInvoicePaid, dead, 2h ago", ids[i]) }
	retrying := fmt.Sprintf("%d\tOrder Paid, retrying, 2h ago", ids[1])

	there := []string{"DATABASE_URL=" + db.URL}
	for line, want := range map[string][]string{
		"events retry ":                                  {retrying, dead(2), dead(0)},
		"events show ":                                   {retrying, dead(2), dead(0)},
		fmt.Sprintf("dead retry %d ", ids[2]):            {dead(0)},
		fmt.Sprintf("events discard %d", ids[2]):         {dead(2)},
		"events list --type ":                            {"InvoicePaid", "Order Paid"},
		"tail --type Inv":                                {"InvoicePaid"},
		"publish --aggregate-type ":                      {"invoice", "order"},
		"dead list --aggregate o":                        {"order"},
		"events retry --subscriber ":                     {"analytics\tpaused since 2026-12-17 03:14:00 UTC", "receipts"},
		"pause r":                                        {"receipts"},
		"subscriber replay ":                             {"analytics\tpaused since 2026-12-17 03:14:00 UTC", "receipts"},
		"subscriber rename analytics ":                   {""},
		"events retry --state ":                          {"retrying", "dead"},
		"events list -o ":                                {"text", "wide", "json"},
		"migrate notify ":                                {"gated", "always", "off"},
		"status --database-url " + db.URL + " --output ": {"text", "wide", "json"},
	} {
		pgtest.Eventually(t, func() error { // a completion gives up if the machine is busy
			if got := completions(t, there, line); strings.Join(got, "|") != strings.Join(want, "|") {
				return fmt.Errorf("%s: %q, want %q", line, got, want)
			}
			return nil
		})
	}
	t.Run("is silent if there is no database", func(t *testing.T) {
		t.Parallel()
		for _, variables := range [][]string{{nowhere}, {"DATABASE_URL="}, {"DATABASE_URL=ali:sesame@cave"}, {"DATABASE_URL=" + pgtest.EmptyDatabase(t).URL}} {
			for _, line := range []string{"events retry ", "events list --type ", "pause "} {
				if got := completions(t, variables, line); strings.Join(got, "") != "" {
					t.Errorf("%s: %q", line, got)
				}
			}
		}
	})
}
