package e2e_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/groups"
)

// TestUpgradeKeepsActions lets the commands of schema 28 withdraw, discard and replay events. They
// do so on their own schema, and on schema 29, as after a rollback that left the schema as it was.
func TestUpgradeKeepsActions(t *testing.T) {
	tier.In(t, tier.Upgrade)
	programs := map[string]string{oldRelease: documented.BuildRelease(t, "..", rowReaderCommit), newRelease: buildCommand(t)}
	const ofSchema29 = "d6043588"
	programs[ofSchema29] = documented.BuildRelease(t, "..", ofSchema29)
	for _, group := range []string{"", "shop"} {
		for _, rollsBack := range []bool{false, true} {
			t.Run(fmt.Sprintf("group %q, after a rollback: %t", group, rollsBack), func(t *testing.T) {
				t.Parallel()
				u := newUnnamedUpgrade(t, programs, []string{"mail", "search"})
				u.stopTraffic()
				u.exec("INSERT INTO mended VALUES ('Wrong'), ('Worse'), ('Late'), ('Old')")
				mail := groups.Stored(group, "mail")
				drain := func(release string) {
					u.run(release, "run", "--once", "--group", group, "--sink", "mail="+u.url+"/mail", "--sink", "search="+u.url+"/search")
				}
				publish := func(types ...string) {
					u.exec("SELECT events.publish('order', 100, name) FROM unnest($1::text[]) name", types)
				}
				act := func(release string, args ...string) { u.run(release, append(args, "--yes")...) }
				want := func(calls ...string) {
					t.Helper()
					drain(newRelease)
					var got []string
					u.must(u.db.Pool.QueryRow(t.Context(), `WITH seen AS (DELETE FROM calls RETURNING *)
						SELECT array_agg(c.subscriber || ' ' || e.event_type ORDER BY c.subscriber, c.n)
						FROM seen c JOIN events.outbox e ON e.id = c.event_id WHERE e.event_type <> 'Paid'`).Scan(&got))
					if !slices.Equal(got, calls) {
						t.Fatalf("got the calls %q, want %q", got, calls)
					}
				}

				publish("Old")
				drain(oldRelease)
				if rollsBack {
					u.run(ofSchema29, "migrate", "up")
					drain(ofSchema29)
					drain(oldRelease)
				}
				u.exec("DELETE FROM calls")
				publish("Wrong", "Worse", "Late")
				act(oldRelease, "events", "pass", "--state", "unpublished", "--type", "Wrong")
				act(oldRelease, "events", "pass", "--state", "unpublished", "--type", "Worse", "--subscriber", mail)
				act(oldRelease, "dead", "discard", "--type", "Worse")
				act(oldRelease, "subscriber", "replay", mail, "--since", "1h")
				u.run(newRelease, "migrate", "up")

				act(newRelease, "events", "pass", "--state", "replayed", "--subscriber", mail)
				act(newRelease, "dead", "retry", "--all")
				want("mail Late", "search Worse", "search Late")
				act(newRelease, "subscriber", "replay", mail, "--since", "1h")
				want("mail Old", "mail Late")

				var first, second string
				u.must(u.db.Pool.QueryRow(t.Context(), `SELECT (array_agg(id ORDER BY done_at))[1], (array_agg(id ORDER BY done_at))[2]
					FROM events.outbox_action WHERE verb LIKE 'withdraw%'`).Scan(&first, &second))
				for _, calls := range [][]string{{"mail Wrong", "mail Worse", "search Wrong"}, nil} {
					act(newRelease, "dead", "retry", "--action", first)
					act(newRelease, "events", "resend", "--action", second)
					want(calls...)
				}
			})
		}
	}
}
