package console_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

// scenes visit the pages whose texts are in the golden file. Each has a new database. A scene must
// not record a text that depends on timing, except for the [variables].
var scenes = []struct {
	name string
	play func(*testing.T, *transcript)
}{
	{"An empty outbox", playEmpty},
	{"A running worker", playWorker},
	{"Failed events", playFailures},
	{"An outage", playOutage},
	{"Actions on one delivery", playDeliveries},
	{"Actions without a failure of the subscriber's own", playSharedFailure},
	{"Interrupted actions", playInterruptions},
	{"An outcome for each subscriber", playOutcomes},
	{"An attempt that a crash has lost", playLostAttempt},
	{"A type without a subscriber", playUnclaimed},
	{"Subscribers of other types", playUnconcerned},
	{"Groups", playGroups},
	{"Subscribers", playSubscribers},
	{"Failures by error", playErrorClasses},
	{"A resend", playResend},
	{"The start of a replay", playReplayStart},
	{"A running replay", playReplay},
	{"Withdrawn events", playWithdrawn},
	{"A withdrawal", playWithdrawal},
	{"Searches and payloads", playSearch},
	{"Scheduled events", playScheduled},
	{"A search for scheduled events", playScheduledSearch},
	{"The catalogue", playCatalogue},
	{"Refused requests", playRefusals},
}

func playEmpty(t *testing.T, r *transcript) {
	page := r.get(t, "")
	r.record(t, "The frame of each page", page, `class="skip"`)
	r.record(t, "Its navigation", page, "<nav")
	r.record(t, "Its search box", page, `class="find"`)
	for _, path := range []string{"events", "scheduled", "catalogue"} {
		r.get(t, path)
	}
}

// playWorker records only elements that depend neither on the worker's process nor on its progress.
func playWorker(t *testing.T, r *transcript) {
	await := func(path, marker string) (page string) {
		pgtest.Eventually(t, func() error {
			page = r.fresh(t).shows(t, path)
			if !strings.Contains(page, marker) {
				return fmt.Errorf("no %s in: %s", marker, page)
			}
			return nil
		})
		return page
	}
	r.runWorker(t)
	r.record(t, "No event yet", await("", `data-verdict="well"`), `class="verdict"`)
	r.addDelivered(t, "Paid", 1)
	r.record(t, "No problem", await("", `data-verdict="well"`), heading)

	page := await("subscriber?name=shop/mail", `">64 `)
	r.record(t, "Its subscriptions", element(t, page, `class="type-list"`), "<dd")
	r.record(t, "Its columns", element(t, page, `class="table replicas"`), "<thead")
	r.record(t, "Its partitions", page, `">64 `)

	r.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, since, missing_since) VALUES ('shop/sms', 'shop', now(), now())`)
	missing := problemOf(status.ProblemMissing)
	page = await("subscriber?name=shop/sms", missing)
	r.record(t, "A missing subscriber", page, missing)
	r.record(t, "Its workers", page, `aria-labelledby="replicas"`)
}

func playFailures(t *testing.T, r *transcript) {
	r.add(t, "Paid", retrying)
	r.add(t, "Sent", "")
	for range 5 {
		r.add(t, "Lost", dead)
	}
	for _, path := range []string{
		"", "events?state=all", "events?state=retrying", "events?state=held", "events?state=dead", "events?error-contains=none",
		"event?id=1", "event?id=2", "confirm?do=retry&state=dead",
	} {
		r.get(t, path)
	}
	r.post(t, hidden(r.get(t, "confirm?do=discard&id=3")))
	form := hidden(r.get(t, "confirm?do=discard&id=4&id=5"))
	r.post(t, form)
	form.Set("typed", "2")
	r.post(t, form)

	form = hidden(r.get(t, "confirm?do=retry&state=dead"))
	r.post(t, form)
	r.db.Exec(t, "UPDATE events.outbox SET published_at = now(), next_retry_at = NULL WHERE id > 5")
	r.get(t, wayBack(t, r.refusesRepeat(t, form)))
	r.getPart(t, "event?id=6", timeline)
}

// playOutage fills the coming minutes too, because the scene can cross into them. The current rate
// includes a part of the previous minute, so it lies between 300,000 and 600,000.
func playOutage(t *testing.T, r *transcript) {
	r.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
		SELECT events.publish('order', i, 'Paid') FROM generate_series(1, 2) i;
		UPDATE events.outbox SET `+retrying)
	r.db.Exec(t, `INSERT INTO events.outbox_minute
		SELECT date_trunc('minute', now()) + i * interval '1 min', gen_random_uuid(), $1 FROM generate_series(-1, 30) i`,
		`{"age": {"38": 9}, "took": {"mail": {"53": 9}}, "calls": {"Paid": {"mail": {"all": 300000, "failed": 300000}}}}`)
	for _, path := range []string{"", "subscriber?name=mail", "confirm?do=retry&state=retrying"} {
		r.get(t, path)
	}
}

func playDeliveries(t *testing.T, r *transcript) {
	r.addFourFailures(t)
	for _, query := range []string{"pass&subscriber=b", "retry&subscriber=c", "discard&subscriber=d", "resend&subscriber=e"} {
		r.submit(t, hidden(r.get(t, "confirm?id=1&do="+query)))
	}
	r.get(t, "event?id=1")
}

func playSharedFailure(t *testing.T, r *transcript) {
	r.add(t, "Paid", retrying)
	r.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
	r.submit(t, hidden(r.get(t, "confirm?do=pass&id=1&subscriber=mail")))
	r.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('sms')")
	r.get(t, "confirm?do=discard&id=1&subscriber=mail")

	r.add(t, "Paid", "published_at = NULL")
	r.getPart(t, "event?id=2", `class="deliveries"`)
	r.submit(t, hidden(r.get(t, "confirm?do=pass&id=2&subscriber=sms")))
	r.getPart(t, "event?id=2", timeline)
}

func playInterruptions(t *testing.T, r *transcript) {
	r.addDelivered(t, "Paid", 501) // one more than a batch
	r.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
		CREATE UNIQUE INDEX one_batch ON events.outbox_action (id)`)
	interrupt := func(query string) {
		form := hidden(r.fresh(t).shows(t, "confirm?"+query))
		form.Set("typed", "501")
		r.post(t, form)
		r.post(t, form)
	}
	interrupt("do=replay&subscriber=mail&since=7d")
	r.db.Exec(t, "DELETE FROM events.outbox_owed;"+fmt.Sprintf(owe, "'infinity'"))
	interrupt("do=retry&state=dead")
}

// delayAttempts fixes the order of a timeline, which puts a failure without a record one
// millisecond after the commit.
const delayAttempts = "UPDATE events.outbox_attempt SET ended_at = ended_at + '10 ms'"

func playOutcomes(t *testing.T, r *transcript) {
	r.addMixedOutcomes(t)
	r.db.Exec(t, delayAttempts)
	r.get(t, "event?id=1")
	r.db.Exec(t, `SELECT events.publish('mail', 1, 'MailSent', causation_id => $1)`, r.publicID(t, 1))
	r.getPart(t, "event?id=1", `aria-labelledby="ce"`)
}

func playLostAttempt(t *testing.T, r *transcript) {
	r.addLostAttempt(t)
	r.get(t, "event?id=1")
	r.db.Exec(t, "UPDATE events.outbox SET published_at = now(), next_retry_at = NULL")
	r.getPart(t, "event?id=1", timeline)
	r.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, 'mail', aggregate_type, aggregate_id, false, 4, 'no', now() FROM events.outbox`)
	r.get(t, "event?id=1")
}

func playUnclaimed(t *testing.T, r *transcript) {
	r.addUnclaimed(t)
	r.get(t, "event?id=1")
}

func playUnconcerned(t *testing.T, r *transcript) {
	r.addUnconcerned(t)
	r.getPart(t, "event?id=1", `class="deliveries"`)
}

func playGroups(t *testing.T, r *transcript) {
	r.addMixedGroups(t)
	r.db.Exec(t, delayAttempts)
	for _, path := range []string{"", "event?id=1", "events?state=pending", "events?state=held", "events?state=dead"} {
		r.get(t, path)
	}
}

func playSubscribers(t *testing.T, r *transcript) {
	r.addThreeSubscribers(t)
	r.get(t, "subscriber?name=search/index")
	r.post(t, hidden(r.get(t, "confirm?do=pause&subscriber=mail")))
	r.get(t, "confirm?do=resume&subscriber=mail")
}

func playErrorClasses(t *testing.T, r *transcript) {
	r.addTooManyFailures(t)
	page := r.getPart(t, "subscriber?name=mail", `aria-labelledby="failures"`)
	list := r.get(t, linkTo(t, page, "401 refused"))
	r.get(t, linkTo(t, list, "do=discard"))
	r.get(t, linkTo(t, list, "do=retry"))
}

func playResend(t *testing.T, r *transcript) {
	r.addPartlyDelivered(t)
	r.get(t, "confirm?do=resend&id=3")
	r.post(t, hidden(r.get(t, "confirm?do=resend&id=1&id=2&id=3")))
}

func playReplayStart(t *testing.T, r *transcript) {
	r.addReplayable(t)
	r.get(t, "replay?subscriber=mail")
	r.get(t, "confirm?do=replay&subscriber=mail&since=1h")
	r.get(t, "confirm?do=replay&subscriber=crm&since=2020-01-01")
	form := hidden(r.get(t, "confirm?do=replay&subscriber=mail&since=3h"))
	form.Set("typed", "3")
	r.record(t, "POST replay", r.submit(t, form), notice)
}

func playReplay(t *testing.T, r *transcript) {
	r.addReplay(t)
	r.getPart(t, "", problemOf(status.ProblemReplaying))
	r.getPart(t, "events?state=replayed&subscriber=mail", `class="list"`)
}

func playWithdrawn(t *testing.T, r *transcript) {
	r.addWithdrawn(t)
	r.getPart(t, "", `class="problems"`)
	for _, path := range []string{
		"event?id=3", "events?state=dead", "events?state=withdrawn", "confirm?do=retry&state=dead",
		"confirm?do=retry&id=2&id=3", "confirm?do=replay&subscriber=mail&since=1h",
	} {
		r.get(t, path)
	}
}

func playWithdrawal(t *testing.T, r *transcript) {
	r.addMistake(t)
	list := r.getPart(t, "events?state=pending&type=Wrong", listHead)
	form := hidden(r.get(t, linkTo(t, list, "do=withdraw")))
	form.Set("typed", "2")
	r.post(t, form)
}

func playSearch(t *testing.T, r *transcript) {
	r.addDeadForTwo(t)
	r.get(t, "events?subscriber=mail")
	r.getPart(t, "events", `class="list"`)
	for range 26 {
		r.add(t, "Paid", ofKim+dead)
	}
	r.get(t, "events?find=customer+17")
	r.getPart(t, "events?find=Root%3D1-a", emptyState)
	page := r.shows(t, fmt.Sprint("event?id=", r.add(t, "Huge", hugePayload)))
	r.record(t, "A payload that is cut", strings.ReplaceAll(page, "&lt;b&gt;", ""), `aria-labelledby="pl"`)

	r.change = func(c *console.Config) { c.Payloads = console.PayloadsAsked }
	r.getPart(t, "event?id=2", `aria-labelledby="pl"`)
	r.getPart(t, "events?find=name%3Dkimberly", emptyState)
	page = r.getPart(t, "events?payload=search&"+kimSearch, pager)
	r.get(t, linkTo(t, page, "after="))

	r.change = func(c *console.Config) { c.Payloads = console.PayloadsHidden }
	r.getPart(t, "events?"+kimSearch, emptyState)
}

func playScheduled(t *testing.T, r *transcript) {
	ask := func() url.Values {
		r.db.Exec(t, scheduleReminder)
		return hidden(r.shows(t, linkTo(t, r.shows(t, reminderPage), "do=cancel")))
	}
	form := ask()
	r.get(t, linkTo(t, r.get(t, reminderPage), "do=cancel"))
	r.db.Exec(t, scheduleReminder)
	r.post(t, form)
	r.post(t, ask())
	form = ask()
	r.db.Exec(t, "UPDATE events.outbox_scheduled SET due_at = now(); SELECT events.outbox_move_due()")
	r.post(t, form)

	r.addScheduled(t)
	r.getPart(t, "", problemOf(status.ProblemOverdue))
	r.getPart(t, "", `class="scheduled-summary"`)
	r.getPart(t, "scheduled", pager)
	for _, path := range []string{"scheduled?overdue", "scheduled?overdue&key-prefix=k10", "scheduled?key=refused"} {
		r.get(t, path)
	}
}

func playScheduledSearch(t *testing.T, r *transcript) {
	r.addFarScheduled(t)
	r.hurried = true
	r.get(t, "scheduled?key-prefix=fa")
	r.get(t, "scheduled?key-prefix=far")
}

func playCatalogue(t *testing.T, r *transcript) {
	r.addUnseenTypes(t)
	r.get(t, "catalogue")
	r.get(t, "catalogue?subscriber=ledger")
}

func playRefusals(t *testing.T, r *transcript) {
	r.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
	for _, tt := range invalidRequests {
		address, err := url.Parse(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		code, page := r.request(t, tt.method, tt.request, address.Query())
		r.record(t, fmt.Sprintf("%s /%s: %d", tt.method, tt.request, code), page, emptyState)
	}
	for _, path := range []string{"nowhere", "event?id=4711", "confirm?do=retry&type=A&type=B", "confirm?do=discard&type=A;type=B"} {
		r.get(t, path)
	}
	r.getPart(t, "events?type=A&type=B", conflict)

	r.change = func(c *console.Config) { c.Actions = false }
	r.record(t, "The header's label", r.get(t, "confirm?do=retry&state=dead"), `class="label quiet"`)
	r.post(t, url.Values{"do": {"retry"}, "id": {"1"}})

	r.db.Exec(t, "DROP SCHEMA events CASCADE")
	r.getPart(t, "", heading)
}
