package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/backlogs"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const consoleOverview = "the console's overview"

// roundTripBudgets has the most round trips of each command, for delivered events and for a
// backlog. They include the set-up of its connections, in which a login counts as one.
var roundTripBudgets = []struct {
	command            string
	delivered, backlog int
}{
	{"events list -o json", 10, 16},
	{"events list --state all -o json", 10, 12},
	{"events show 1 -o json", 17, 24},
	{"dead list -o json", 7, 11},
	{"scheduled list -o json", 6, 6},
	{"catalogue", 10, 10},
	{"status -o json", 15, 16},
	{"subscriber list -o json", 16, 17},
	{"group list -o json", 15, 16},
	{"doctor -o json", 50, 50},
	{consoleOverview, 20, 24},
}

// trafficOf runs a command, or shows the overview, through a proxy that counts.
func trafficOf(t *testing.T, db *pgtest.DB, command string) traffic.Reading {
	t.Helper()
	if command == consoleOverview {
		pool, meter := backlogs.MeteredPool(t, db)
		handler, err := console.New(console.Config{DB: pool, CallersAuthenticated: true})
		if err != nil {
			t.Fatal(err)
		}
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/", nil))
		if response.Code != http.StatusOK {
			t.Fatalf("the overview has status %d: %s", response.Code, response.Body)
		}
		return meter.Read()
	}
	address, meter := db.Metered(t)
	got := execute(t, "", []string{"DATABASE_URL=" + address}, strings.Fields(command)...)
	if got.stdout == "" || strings.Contains(got.stdout, `"result": "unknown"`) {
		t.Fatalf("%s is incomplete: %s%s", command, got.stdout, got.stderr)
	}
	return meter.Read()
}

// checkTraffic returns the round trips of a command, once they are within limit. It tries again
// because a command that is slow, as on a busy machine, also looks for a lock.
func checkTraffic(t *testing.T, db *pgtest.DB, command string, limit int) (roundTrips int) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		got := trafficOf(t, db, command)
		roundTrips = got.Total().RoundTrips
		if roundTrips > limit {
			return fmt.Errorf("%s: want at most %d round trips, got\n%s", command, limit, got)
		}
		return nil
	})
	return roundTrips
}

// checkRoundTrips allows 50 subscribers no more than two need, after change is applied to both.
func checkRoundTrips(t *testing.T, state backlogs.State, change string, isBacklog bool) {
	t.Parallel()
	few := state.Load(t, 2, 100)
	many := state.Load(t, 50, 100)
	few.Exec(t, change)
	many.Exec(t, change)
	for _, budget := range roundTripBudgets {
		limit := budget.delivered
		if isBacklog {
			limit = budget.backlog
		}
		withFew := checkTraffic(t, few, budget.command, limit)
		t.Logf("%s: %d round trips", budget.command, checkTraffic(t, many, budget.command, withFew))
	}
}

// An operator's laptop can be 30 ms from the database.
func TestRoundTripsOfCommands(t *testing.T) {
	t.Parallel()
	t.Run("with checkpoints", func(t *testing.T) { checkRoundTrips(t, backlogs.Idle, "", false) })
	t.Run("without checkpoints", func(t *testing.T) {
		const forget = "UPDATE events.outbox_subscriber SET (unread, anchor_id, anchor_at) = (DEFAULT, DEFAULT, DEFAULT)"
		checkRoundTrips(t, backlogs.Idle, forget, false)
	})
	t.Run("beside a worker", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var sinks []string
		for i := range 50 {
			sinks = append(sinks, "--sink", fmt.Sprintf("s%d=discard", i))
		}
		startWorker(t, db, sinks...)
		insert(t, db, 100)
		eventually(t, db, 0, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL")
		for _, budget := range roundTripBudgets {
			t.Logf("%s: %d round trips", budget.command, checkTraffic(t, db, budget.command, budget.delivered))
		}
	})
}

func TestRoundTripsOfCommandsInABacklog(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, state := range backlogs.All[1:] {
		change := ""
		if state.Name == "all slow" { // The lags are random, but both lists must show the same events.
			change = "DELETE FROM events.outbox_mark WHERE subscriber = 'billing/s1'"
		}
		t.Run(state.Name, func(t *testing.T) { checkRoundTrips(t, state, change, true) })
	}
	t.Run("a group and a standby for each", func(t *testing.T) {
		checkRoundTrips(t, backlogs.Idle, `
			INSERT INTO events.outbox_subscriber (name, group_name, types, since, unread, anchor_id, anchor_at)
			SELECT substr(name, 9) || '/mail', substr(name, 9), '{Shipped}', since, unread, anchor_id, anchor_at
			FROM events.outbox_subscriber;
			INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
			SELECT name || '2', 1, group_name, now(), '{}', '{*}', '{[1,)}', '-infinity' FROM events.outbox_subscriber;
			`+eventsdb.RestoreGroups, true)
	})
}
