//go:build unix

package main

import (
	"context"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
)

// startTwoSinkDrill is [startDrill] with a second sink, "crm", whose receiver it returns.
func startTwoSinkDrill(t *testing.T) (*drill, *endpoint) {
	t.Helper()
	crm := newEndpoint(t, http.StatusOK)
	return startDrill(t, "--sink", "crm="+crm.url), crm
}

// publishOrders commits one event for each of the orders from first to last, with that number as
// its data.
func (d *drill) publishOrders(first, last int) {
	d.t.Helper()
	d.db.Exec(d.t, "SELECT events.publish('order', i, 'InvoicePaid', to_jsonb(i)) FROM generate_series($1::int, $2::int) i", first, last)
}

// failed waits until n deliveries have failed, bystanders aside. It postpones their next attempts,
// so that only a remedy can end the incident.
func (d *drill) failed(n int) {
	d.t.Helper()
	eventually(d.t, d.db, n, "SELECT count(*) FROM events.outbox_failures WHERE retry_count > 0 AND aggregate_type <> 'bystander'")
	d.db.Exec(d.t, "UPDATE events.outbox_owed SET next_retry_at = now() + interval '1 day' WHERE retry_count > 0 AND isfinite(next_retry_at)")
}

// guard returns a function that fails if the owed rows that meet a condition have changed since.
func (d *drill) guard(where string) (check func()) {
	d.t.Helper()
	rows := "SELECT COALESCE(string_agg(w::text, ' ' ORDER BY w::text), '') FROM events.outbox_owed w WHERE " + where
	before := query[string](d.t, d.db, rows)
	return func() {
		d.t.Helper()
		after := query[string](d.t, d.db, rows)
		if before == "" || after != before {
			d.t.Fatalf("the other failures were\n%s\nand are now\n%s", before, after)
		}
	}
}

// offered runs a printed `outbox events show`, and returns the last command with some verb that it
// offers.
func (d *drill) offered(show string, verb inspect.Verb) string {
	d.t.Helper()
	out, err := d.command(show).CombinedOutput()
	found := regexp.MustCompile("outbox events "+string(verb)+" .*").FindAllString(string(out), -1)
	if err != nil || found == nil {
		d.t.Fatalf("%s offers no %s: %v\n%s", show, verb, err, out)
	}
	return found[len(found)-1]
}

// confirmation returns the text of the page behind the overview's first button with some verb.
func (d *drill) confirmation(verb inspect.Verb) string {
	d.t.Helper()
	c, err := console.New(console.Config{DB: d.db.Pool, CallersAuthenticated: true, Actions: true})
	if err != nil {
		d.t.Fatal(err)
	}
	overview := httptest.NewRecorder()
	c.ServeHTTP(overview, httptest.NewRequestWithContext(d.t.Context(), http.MethodGet, "/", nil))
	link := regexp.MustCompile(`confirm\?do=` + string(verb) + `[^"]*`).FindString(overview.Body.String())
	text, err := d.page("/" + html.UnescapeString(link))
	if link == "" || err != nil {
		d.t.Fatalf("the button %q: %v", link, err)
	}
	return text
}

// getsOrders waits until an endpoint has taken the orders from 1 to last, once each.
func (e *endpoint) getsOrders(t *testing.T, last int) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		got := strings.Fields(e.taken.String())
		for order := 1; order <= last; order++ {
			if len(got) != last || !slices.Contains(got, fmt.Sprint(order)) {
				return fmt.Errorf("got %v, want 1 to %d", got, last)
			}
		}
		return nil
	})
}

func TestDrillStuckAggregate(t *testing.T) {
	t.Parallel()
	for verb, bodies := range map[inspect.Verb]string{inspect.VerbRetry: "1 2", inspect.VerbPass: "2"} {
		t.Run(string(verb), func(t *testing.T) {
			t.Parallel()
			d, crm := startTwoSinkDrill(t)
			crm.gets(t, "0")
			crm.status.Store(http.StatusUnprocessableEntity) // the same event is its dead letter
			d.mail.status.Store(http.StatusInternalServerError)
			d.publish(1)
			d.failed(2)
			crm.status.Store(http.StatusOK)
			d.mail.status.Store(http.StatusOK)
			d.publish(2)
			crm.gets(t, "0 2")
			othersUntouched := d.guard("subscriber = 'app/crm'")
			d.asOperator()
			cause := []string{"500 Internal Server Error", "1 later event"}
			v := d.observe(expectedTexts{all: []string{"One “order” aggregate is blocked for app/mail"}, status: cause, console: cause})

			d.follow(d.offered(d.remedies(v, status.ProblemFailing)[0].Command, verb))
			othersUntouched()
			d.delivered(bodies)
			d.ended("is blocked")
		})
	}
}

func TestDrillFailingReceiver(t *testing.T) {
	t.Parallel()
	d, crm := startTwoSinkDrill(t)
	crm.gets(t, "0")
	// Add failures that the remedy must not touch: a different error, the same error of another
	// subscriber, and a dead letter with that error.
	d.mail.status.Store(http.StatusBadRequest)
	crm.status.Store(http.StatusInternalServerError)
	d.publishOrders(4, 4)
	d.failed(2)
	crm.status.Store(http.StatusOK)
	d.mail.status.Store(http.StatusInternalServerError)
	d.publishOrders(5, 5)
	d.failed(3)
	outboxOn(t, d.db, "events", "pass", "4713", "--yes").succeeds(t)
	execSQL(t, d.db, "DELETE FROM events.outbox_stopped") // It is an ordinary dead letter now.
	execSQL(t, d.db, "UPDATE events.outbox_owed SET stopped_type = NULL")

	d.publishOrders(1, 3)
	d.failed(6)
	othersUntouched := d.guard("outbox_id <= 4713")
	d.asOperator()
	v := d.observe(expectedTexts{all: []string{"mail is failing with status 500"}})
	if page := d.confirmation(inspect.VerbRetry); !strings.Contains(page, "Retry 3 events for app/mail now?") {
		t.Errorf("the console's button: %s", page)
	}

	d.mail.status.Store(http.StatusOK)
	d.follow(v.report.Problems[0].Do, "retrying 3 events")
	othersUntouched()
	d.mail.getsOrders(t, 3)
	outboxOn(t, d.db, "events", "retry", "4712", "--yes").succeeds(t)
	d.ended("is failing with status 500")
}

// The incident ends without an operator, so the printed command must only list.
func TestDrillUnavailableReceiver(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const orders = 12 // ten failures in a row open the circuit breaker
	d, crm := startTwoSinkDrill(t)
	d.mail.status.Store(http.StatusServiceUnavailable)
	d.publishOrders(1, orders)
	d.asOperator()
	eventually(t, d.db, true, "SELECT EXISTS (SELECT FROM events.outbox_minute WHERE counts ? 'away')")
	cause := []string{"circuit breaker", "503 Service Unavailable", "!events retry", "!Retry "}
	v := d.observe(expectedTexts{all: []string{"mail is unavailable"}, status: cause, console: cause, ready: []string{"mail is away", "503"}})
	crm.taken.waitFor(t, func(text string) bool { return len(strings.Fields(text)) == 1+orders })

	d.follow(d.remedies(v, status.ProblemAway)[0].Command, "4712", "4723")
	d.mail.status.Store(http.StatusOK)
	d.mail.getsOrders(t, orders)
	d.awaitNo(status.ProblemAway)
	d.ended("is unavailable")
}

// awaitNo waits for the end of a problem that takes seconds. It is cheaper than asking all tools.
func (d *drill) awaitNo(kind status.ProblemKind) {
	d.t.Helper()
	pgtest.Eventually(d.t, func() error {
		o, err := status.Look(d.t.Context(), d.db.Pool)
		if err == nil && slices.ContainsFunc(o.Problems, func(p status.Problem) bool { return p.Kind == kind }) {
			return fmt.Errorf("still %+v", o.Problems)
		}
		return err
	})
}

func TestDrillPausedSubscriber(t *testing.T) {
	t.Parallel()
	d, crm := startTwoSinkDrill(t)
	outboxOn(t, d.db, "pause", "app/mail").succeeds(t)
	d.worker.stderr.waitFor(t, contains("subscriber_paused"))
	d.publishLate(1)
	d.publishLate(2)
	crm.gets(t, "0 1 2")
	d.asOperator()
	v := d.observe(expectedTexts{all: []string{"mail is paused", "!is behind", "!restart"}})
	if page := d.confirmation(inspect.VerbResume); !strings.Contains(page, "outbox resume app/mail") {
		t.Errorf("the console's button: %s", page)
	}

	d.follow(d.remedies(v, status.ProblemPaused)[0].Command, "mail gets events again")
	d.delivered("1 2")
	d.ended("is paused")
	crm.gets(t, "0 1 2")
}

// A person decides about each dead letter, so the printed command must only list them.
func TestDrillDeadLetters(t *testing.T) {
	t.Parallel()
	for verb, bodies := range map[inspect.Verb]string{inspect.VerbRetry: "0 1", inspect.VerbDiscard: "0"} {
		t.Run(string(verb), func(t *testing.T) {
			t.Parallel()
			d, crm := startTwoSinkDrill(t)
			crm.gets(t, "0")
			crm.status.Store(http.StatusGone)
			d.publish(1)
			d.failed(1)
			crm.status.Store(http.StatusOK)
			d.asOperator()
			cause := []string{"crm: 410 Gone"}
			v := d.observe(expectedTexts{all: []string{"2 dead letters"}, status: cause, console: cause})

			d.follow(d.remedies(v, status.ProblemDead)[0].Command, "4712", "410 Gone")
			d.follow(d.offered("outbox dead show 4712", verb))
			d.ended("410 Gone")
			d.delivered("1")
			crm.gets(t, bodies)
		})
	}
}

func TestDrillOverdueEvents(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	d.db.Exec(t, `ALTER TABLE events.outbox ADD CONSTRAINT no_reminders CHECK (event_type <> 'PaymentDue');
		SELECT events.schedule('remind-42', now(), 'order', 42, 'PaymentDue', '1');
		UPDATE events.outbox_scheduled SET due_at = now() - interval '1 hour' WHERE key = 'remind-42'`)
	eventually(t, d.db, 1, "SELECT count(last_error) FROM events.outbox_scheduled")
	d.asOperator()
	cause := []string{"no_reminders"}
	v := d.observe(expectedTexts{all: []string{"1 scheduled event overdue", "A constraint or a trigger", "within five minutes"}, status: cause, console: cause})

	d.follow(d.remedies(v, status.ProblemOverdue)[0].Command, "remind-42", "no_reminders")
	d.db.Exec(t, "ALTER TABLE events.outbox DROP CONSTRAINT no_reminders")
	// Simulate the passing of time.
	d.db.Exec(t, "UPDATE events.outbox_scheduled SET retry_at = retry_at - interval '5 min'")
	d.delivered("1")
	d.ended("overdue")
}

func TestDrillMisspeltEnvelope(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := startDrill(t, "--sink-types", "mail=Bystander")
	type payment struct{ Amount int }
	amounts := newOutput()
	billing, err := outbox.NewWorker(outbox.Config{DatabaseURL: d.db.URL, Group: "billing"})
	if err != nil {
		t.Fatal(err)
	}
	err = billing.Subscribe("InvoicePaid", "ledger", outbox.Typed(func(_ context.Context, _ *outbox.Event, p payment) error {
		_, err := fmt.Fprintln(amounts, p.Amount)
		return err
	}))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, billing)
	probe := httptest.NewServer(billing.ReadyHandler())
	defer probe.Close()
	d.probe = probe.URL
	d.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('order', gen_random_uuid(), 'InvoicePaid', '{"version": 1, "dtaa": {"amount": 7}}')`)
	d.failed(1)
	cause := []string{"none of the expected fields", "dtaa"}
	v := d.observe(expectedTexts{status: cause, console: cause})

	d.follow(printedSteps(t, "docs/operations.md")["Misspelt envelopes"][0], "UPDATE 1")
	d.follow(d.offered(d.remedies(v, status.ProblemFailing)[0].Command, inspect.VerbRetry))
	d.ended("expected fields")
	if got := amounts.String(); got != "7\n" {
		t.Errorf("the handler has got %q", got)
	}
}
