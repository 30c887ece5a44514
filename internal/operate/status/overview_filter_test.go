package status_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// addFailure inserts an event of a new aggregate that has failed for subscriber. If subscriber is
// empty, the failure is stored in events.outbox instead of events.outbox_owed.
func addFailure(t *testing.T, db *pgtest.DB, subscriber, eventType, lastError, nextRetry string) states.Part {
	t.Helper()
	id := fixture.QueryValue[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', gen_random_uuid(), $1, '{}') RETURNING id`, eventType)
	if subscriber == "" {
		db.Exec(t, "UPDATE events.outbox SET retry_count = 1, last_error = $2, next_retry_at = $3::text::timestamptz WHERE id = $1", id, lastError, nextRetry)
	} else {
		fixture.AddOwedRow(t, db, id, subscriber, fixture.OwedDead)
		db.Exec(t, "UPDATE events.outbox_owed SET last_error = $2, next_retry_at = $3::text::timestamptz WHERE outbox_id = $1", id, lastError, nextRetry)
	}
	return states.Part{Event: id, Subscriber: subscriber}
}

// In each case, the errors tt.first and tt.second are reported as one problem. The problem's filter
// must either exclude the event that failed with tt.other, or be reported as inexact.
func TestProblemFilterFindsOnlyItsEvents(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("very ", 12)
	tests := []struct {
		name, first, second, other string
		otherType                  string
		exact                      bool
	}{
		{"another error", "smtp is down", "smtp is down", "no address", "Paid", true},
		{"shared prefix", long + "slow", long + "slow", long + "full", "Paid", true},
		{"empty prefix", `"ana" is unknown`, `"bo" is unknown`, `"cy" is blocked`, "Paid", true},
		{"white space", "smtp\n\tis  down", "smtp is down", "no address", "Paid", true},
		{"control characters", "\x1b[1mrefused\u202e!", "\x1b[1mrefused\u202e!", "no address", "Paid", true},
		{"broker", "produce to a:9092: too large", "produce to a:9093: too large", "produce to a:9092: denied", "Paid", true},
		{"status", "500 Oops", "500 Oops", "502 Oops", "Paid", true},
		{"only the type differs", "timeout", "timeout", "read timeout", "Placed", true},
		{"part of another error", "timeout", "timeout", "read TIMEOUT", "Paid", false},
		{"beyond the shown text", "timeout", "timeout", strings.Repeat(long, 10) + "timeout", "Paid", false},
		{"beyond the searched text", "timeout", "timeout", strings.Repeat(long, 50) + "timeout", "Paid", false},
		{"no text", "", "", "no address", "Paid", false},
	}
	for name, subscriber := range map[string]string{"row reader": "", "one of several": "mail"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			fixture.AddSubscribers(t, db, "mail")
			if subscriber != "" {
				fixture.AddSubscribers(t, db, "crm")
			}
			for _, tt := range tests {
				db.Exec(t, "DELETE FROM events.outbox_owed; DELETE FROM events.outbox")
				want := []states.Part{
					addFailure(t, db, subscriber, "Paid", tt.first, "tomorrow"),
					addFailure(t, db, subscriber, "Paid", tt.second, "tomorrow"),
				}
				other := addFailure(t, db, subscriber, tt.otherType, tt.other, "tomorrow")
				addFailure(t, db, subscriber, "Paid", tt.first, "infinity")
				addFailure(t, db, "crm", "Paid", tt.first, "tomorrow")
				if !tt.exact {
					want = append(want, other)
				}
				p := fixture.ReadOverview(t, db).Problems[0]
				got := fixture.FindParts(t, db.Pool, p.Filter)
				if p.Events != 2 || p.Exact != tt.exact || !slices.Equal(got, want) {
					t.Errorf("%s: found %v, want %v, for %+v", tt.name, got, want, p)
				}
			}
		})
	}
}

func TestRareFailuresHaveNoExactFilter(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, text := range []string{"one", "two", "three", "four", "five", "six"} {
		addFailure(t, db, "", "Paid", text, "tomorrow")
	}
	p := fixture.ReadOverview(t, db).Problems[4]
	if p.Title != "2 events are retrying for other reasons" || p.Exact {
		t.Errorf("unexpected problem: %+v", p)
	}
}

// A failure is stored in events.outbox if it predates the adoption of the table by Outbox, or
// comes from a worker of schema 28. Such a failure must count only for the row readers that want
// the event and have not handled it.
func TestRowFailuresCountOnlyForTheirSubscribers(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{{"analytics"}, {"analytics", "crm", "mail", "ship/label"}} {
		db := pgtest.Database(t)
		fixture.AddSubscribers(t, db, names...)
		db.Exec(t, "UPDATE events.outbox_subscriber SET patterns = '{License%}' WHERE name = 'analytics'")
		for _, eventType := range []string{"Paid", "Paid", "LicenseIssued"} {
			addFailure(t, db, "", eventType, "declined", "infinity")
			addFailure(t, db, "", eventType, "timeout", "tomorrow")
		}
		db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT aggregate_type, aggregate_id, event_type, payload FROM events.outbox`)
		if slices.Contains(names, "crm") {
			fixture.SetBits(t, db, "crm", "id <= 2")
		}
		listed := func(subscriber string, state states.State) int64 {
			return int64(len(fixture.FindParts(t, db.Pool, inspect.Filter{State: state, Subscriber: subscriber})))
		}

		o := fixture.ReadOverview(t, db)
		for _, s := range o.Subscribers {
			retrying := listed(s.Name, states.Retrying)
			got := []int64{s.Dead, s.Failing, s.Lacks.N}
			want := []int64{listed(s.Name, states.Dead), retrying, retrying + listed(s.Name, states.Held) + listed(s.Name, states.Pending)}
			if !slices.Equal(got, want) || s.Name == "analytics" && s.Dead != 1 {
				t.Errorf("%s of %v: status counts %v, the lists have %v", s.Name, names, got, want)
			}
		}
		for _, p := range o.Problems {
			if p.Kind == status.ProblemFailing && p.Events > listed(p.Subscriber, states.Retrying) {
				t.Errorf("%v: the list has fewer events than %+v", names, p)
			}
		}
		unnamed, err := fixture.CountBacklog(t, db, "")
		if err != nil || unnamed.Dead != 3 {
			t.Fatalf("got %+v, error %v", unnamed, err)
		}
		ship, err := fixture.CountBacklog(t, db, "ship")
		counted := slices.Concat(unnamed.Subscribers, ship.Subscribers)
		if err != nil || len(counted) != len(names) {
			t.Fatalf("got %+v, error %v", counted, err)
		}
		for _, s := range counted {
			if want := listed(s.Subscriber, states.Dead); s.Dead != want {
				t.Errorf("%s of %v: the metrics count %d dead letters, the list has %d", s.Subscriber, names, s.Dead, want)
			}
		}
	}
}
