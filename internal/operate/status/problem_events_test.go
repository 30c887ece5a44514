package status

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/sink"
)

// failure describes a retrying event of an aggregate of its own.
type failure struct {
	states.Delivery
	eventType   string
	subscribers []string
	later       int  // the events that wait behind it
	free        bool // the history shows that the latest attempt did not count
}

type detail func(*failure)

func ofType(name string) detail      { return func(f *failure) { f.eventType = name } }
func of(subscriber string) detail    { return func(f *failure) { f.subscribers = []string{subscriber} } }
func attempts(n int) detail          { return func(f *failure) { f.RetryCount = n } }
func blocking(later int) detail      { return func(f *failure) { f.later = later } }
func retryIn(d time.Duration) detail { return func(f *failure) { f.NextRetryAt = new(noon.Add(d)) } }
func free(f *failure)                { f.free = true }
func withoutRetryTime(f *failure)    { f.NextRetryAt = nil }

// inEventRow is a failure that is stored in events.outbox, where its subscribers share it.
func inEventRow(subscribers ...string) detail {
	return func(f *failure) {
		f.FromEventRow = true
		f.subscribers = subscribers
	}
}

// fails adds n events with an error. By default they have the type Paid, have failed once for mail,
// and are due. An example's first event has the id 1.
func fails(n int, lastError string, details ...detail) fact {
	return func(o *outbox) {
		f := failure{eventType: "Paid", subscribers: []string{o.mail().Name}}
		f.Delivery = states.Delivery{State: states.Retrying, RetryCount: 1, LastError: lastError, NextRetryAt: &noon}
		for _, apply := range details {
			apply(&f)
		}
		counted := states.Failure{
			Subscribers:   slices.DeleteFunc(slices.Clone(f.subscribers), func(name string) bool { return name == "" }),
			FromEventRow:  f.FromEventRow,
			EventType:     f.eventType,
			AggregateType: "order",
			RetryCount:    f.RetryCount,
			LastError:     f.LastError,
			Free:          f.free || f.RetryCount == 0,
			Events:        int64(n),
			FirstID:       o.lastID + 1,
			Held:          int64(n * f.later),
			Blocked:       int64(n * min(1, f.later)),
		}
		if f.NextRetryAt != nil {
			counted.NextRetry = states.EventTime{ID: counted.FirstID, At: *f.NextRetryAt}
		}
		o.lastID += counted.Events + counted.Held
		o.recordFailures(counted)
	}
}

// failuresCapped means that mail has more failures than were counted.
func failuresCapped(o *outbox) {
	o.Total.RetryingCapped = true
	o.PerSubscriber[o.mail().Name].RetryingCapped = true
	o.PerSubscriber[o.mail().Name].Retrying = states.Limit
	backlogCapped(o)
}

func TestOneFailingEvent(t *testing.T) {
	t.Parallel()
	examples{
		"it is named with its attempts and its error": {
			given{fails(1, "read\n timeout", attempts(3), retryIn(5*time.Minute))},
			"failing",
			says{
				"shop/mail is retrying 1 event: Paid 1 has failed 3 times. The next attempt is in 5 min.",
				"[group shop][subscriber shop/mail][events 1][id 1]", "[1× read timeout]", "![holds",
			},
		},
		"its retry can be due": {
			given{fails(1, "timeout")}, "failing", says{"has failed once. The next attempt is due."},
		},
		"a retried dead letter's count is no number of attempts": {
			given{fails(1, "timeout", attempts(schema.DeadRetryCount))}, "failing", says{"Paid 1 has failed. "},
		},
		"later events make it a blocked aggregate": {
			given{fails(1, "timeout", blocking(1))},
			"failing",
			says{"One “order” aggregate is blocked for shop/mail", "[holds 1 later event of this aggregate]"},
		},
		"a failure in the event's row counts once for all subscribers": {
			given{unnamedGroup, subscriber("crm"), fails(1, "timeout", inEventRow("crm", "mail"), blocking(2))},
			"failing",
			says{"aggregate is blocked: ", "[events 1]", "[holds 2 later events", "![subscriber"},
		},
		"it may block events that were not counted": {
			given{fails(1, "timeout"), backlogCapped}, "failing", says{"[holds 0+ later events"},
		},
		"a lower bound is a plural": {
			given{fails(1, "timeout", blocking(1)), backlogCapped}, "failing", says{"[holds 1+ later events"},
		},
		"a long error is shown up to 300 characters": {
			given{fails(1, strings.Repeat("ü", 299)+"xy")}, "failing", says{"üx]"},
		},
		"a pause hides it":                 {given{fails(1, "timeout"), paused}, "paused", nil},
		"an open circuit breaker hides it": {given{fails(1, "timeout"), breakerOpen}, "away", nil},
		"a missing subscriber hides it":    {given{fails(1, "timeout"), missing}, "missing", nil},
	}.check(t)
}

func TestManyFailingEvents(t *testing.T) {
	t.Parallel()
	allFailSinceEleven := func(o *outbox) { o.mail().FailsSince = new(noon.Add(-time.Hour)) }
	examples{
		"similar errors are one problem, which shows the three most frequent": {
			given{fails(1, "no order 9"), fails(1, "no order 8"), fails(1, "no order 6"), fails(2, "no order 7")},
			"failing",
			says{"shop/mail is retrying 5 events: 5 events have failed", "[2× no order 7][1× no order 6][1× no order 8]\n", "![id"},
		},
		"each HTTP status is a problem": {
			given{fails(2, "500 Oops"), fails(2, "502 Oops")},
			"failing failing",
			says{"mail is failing with status 500", "mail is failing with status 502"},
		},
		"each subscriber has its own problem": {
			given{subscriber("crm"), fails(2, "timeout"), fails(3, "timeout", of("shop/crm"))},
			"failing failing",
			says{"shop/mail is retrying 2 events", "shop/crm is retrying 3 events"},
		},
		"the problem with the most failed and blocked events comes first": {
			given{fails(2, "timeout"), fails(1, "refused", blocking(2))},
			"failing failing",
			says{"refused]\nshop/mail is retrying 2"},
		},
		"the earliest retry is the next attempt": {
			given{fails(1, "no", retryIn(time.Hour)), fails(1, "no", retryIn(time.Minute)), fails(1, "no", retryIn(time.Hour))},
			"failing",
			says{"The next attempt is in 60 s"},
		},
		"only aggregates with later events count as blocked": {
			given{fails(2, "timeout", blocking(3)), fails(1, "timeout")},
			"failing",
			says{"[holds 6 later events of 2 aggregates]"},
		},
		"a subscriber without any success is told since when": {
			given{fails(2, "timeout"), allFailSinceEleven}, "failing", says{"All its attempts have failed since 11:00 UTC"},
		},
		"capped counts are lower bounds": {
			given{fails(2, "timeout", blocking(1)), failuresCapped},
			"failing",
			says{"is retrying 2+ events", "[holds 2+ later events of 2+ aggregates]"},
		},
		"another subscriber's counts stay exact": {
			given{subscriber("crm"), fails(2, "timeout", of("shop/crm"), blocking(1)), failuresCapped},
			"failing",
			says{"!2+"},
		},
		"failures without a subscriber are capped with the totals": {
			given{fails(2, "timeout", inEventRow(""), blocking(1)), failuresCapped},
			"failing",
			says{"A handler is retrying 2+ events", "[holds 2+"},
		},
	}.check(t)
}

func TestAtMostFiveProblemsOfFailures(t *testing.T) {
	t.Parallel()
	const five = "failing failing failing failing failing"
	fourLarge := func(o *outbox) {
		for _, text := range []string{"north", "south", "east", "west"} {
			fails(9, text)(o)
		}
	}
	examples{
		"five causes are all shown": {
			given{fourLarge, fails(1, "up")}, five, says{"!other reasons"},
		},
		"of more, the smallest share a problem that offers no retry": {
			given{fails(1, "up"), fails(2, "down"), fourLarge},
			five,
			says{"3 events are retrying for other reasons: …retry them by id.\n[events 3][filter retrying][2× down][1× up]"},
		},
		"that problem sums up the blocked events, and shows three errors": {
			given{fourLarge, fails(1, "up", blocking(5)), fails(2, "down", blocking(1)), fails(3, "in"), fails(4, "out")},
			five,
			says{"[holds 7 later events][filter retrying][4× out][3× in][2× down]\n"},
		},
		"its capped counts are lower bounds": {
			given{fourLarge, fails(1, "up"), fails(2, "down"), failuresCapped},
			five,
			says{"3+ events are retrying for other", "[holds 0+ later events]"},
		},
	}.check(t)
}

func TestDeadLetterForecast(t *testing.T) {
	t.Parallel()
	hourly := func(o *outbox) { // five attempts
		o.Rates.schedules[""] = inspect.RetrySchedule{Attempts: 5, Delays: []time.Duration{time.Hour}}
	}
	examples{
		"the event that first runs out of attempts gives the time": {
			given{hourly, fails(9, "500 Oops"), fails(1, "500 Oops", attempts(3), retryIn(time.Minute))},
			"failing",
			says{"first event becomes a dead letter at 13:01 UTC", "!did not count", "![uncounted]"},
		},
		"a failure that used no attempt leads to no dead letter": {
			given{hourly, fails(1, "later", attempts(0))},
			"failing",
			says{"has failed. …did not count", "[uncounted]", "!first event becomes a dead letter"},
		},
		"a throttled call uses no attempt, even after others that did": {
			given{hourly, fails(2, "429 Too Many Requests", free)}, "failing", says{"did not count", "[uncounted]", "!first event becomes a dead letter"},
		},
		"an error that only quotes the status 429 uses an attempt": {
			given{hourly, fails(2, "429 Too Many Requests")}, "failing", says{"!did not count", "![uncounted]", "first event becomes a dead letter"},
		},
		"one counted attempt is enough": {
			given{hourly, fails(1, "later"), fails(1, "later", attempts(0))}, "failing", says{"first event becomes a dead letter", "![uncounted]"},
		},
		"a paused subscriber uses no attempts": {
			given{hourly, fails(1, "timeout"), paused}, "paused", says{"!first event becomes a dead letter"},
		},
		"an unknown schedule gives no forecast": {
			given{fails(1, "timeout")}, "failing", says{"!first event becomes a dead letter"},
		},
		"an unknown next attempt gives no forecast": {
			given{hourly, fails(1, "timeout", withoutRetryTime)}, "failing", says{"!first event becomes a dead letter"},
		},
	}.check(t)
}

// Only the error's text is stored, so the status at its start is a stored format.
func TestStatusOfAWebhookIsRecognised(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer receiver.Close()
	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: receiver.URL, Source: "/shop"})
	if err != nil {
		t.Fatal(err)
	}
	err = webhook.Handle(t.Context(), &event.Event{Type: "Paid"})
	examples{
		"429 is named, and uses no attempt": {given{fails(2, fmt.Sprint(err), free)}, "failing", says{"is failing with status 429", "[uncounted]"}},
	}.check(t)
}

func TestUsedAttempts(t *testing.T) {
	t.Parallel()
	facts := given{fails(2, "no", attempts(3)), fails(1, "no", of("shop/crm"))}.facts()
	if got := facts.UsedAttempts["shop/mail"]; got != 6 {
		t.Errorf("used attempts = %d, want 6: two of its events have failed three times", got)
	}
}

func TestErrorPattern(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 99)
	for rule, c := range map[string]struct {
		a, b    string
		similar bool
	}{
		"numbers and hex ids vary": {"no order 7", "no order 5fa3", true},
		"UUIDs vary":               {"no 018f6b1e-7c5d-7e2a-abcd-4c5d6e7f8091", "no 018f6b1e-face-7e2a-8a3b-4c5d6e7f8091", true},
		"quoted values vary":       {`no user "ana"`, "no user 'bo'", true},
		"white space varies":       {"no\n\tuser", "no user", true},
		"words count":              {"no user", "no order", false},
		"a leading status counts":  {"500 Oops", "503 Oops", false},
		"the 100th byte counts":    {long + "y", long + "z", false},
		"later bytes vary":         {long + "xy", long + "xz", true},
	} {
		if got := errorPattern(c.a) == errorPattern(c.b); got != c.similar {
			t.Errorf("%q is similar to %q = %t, want %t: %s", c.a, c.b, got, c.similar, rule)
		}
	}
}

func TestPausedSubscriber(t *testing.T) {
	t.Parallel()
	examples{
		"a pause holds up the subscriber's backlog": {
			given{paused, backlog(3)},
			"paused",
			says{
				"shop/mail is paused: Since 11:00:00",
				"[subscriber shop/mail][holds 3 events][filter unpublished subscriber=shop/mail]",
			},
		},
		"the outbox's only subscriber need not be named in the filter": {
			given{unnamedGroup, paused, backlog(1)},
			"paused",
			says{"Nothing is lost", "[holds 1 event][filter unpublished]"},
		},
		"a capped backlog is a lower bound": {
			given{paused, backlog(1), backlogCapped}, "paused", says{"[holds 1+ events]"},
		},
	}.check(t)
}

func overdue(o *outbox) {
	o.Scheduled.Overdue.N = 2
	o.Scheduled.FirstDue = noon.Add(-5 * time.Minute)
}

func TestOverdueScheduledEvents(t *testing.T) {
	t.Parallel()
	rejected := func(o *outbox) { o.Scheduled.sampleError = "violates\n no_reminders" }
	examples{
		"beside a worker, its log has the cause": {
			given{overdue},
			"overdue",
			says{
				"2 scheduled events overdue: …5 min ago…scheduled_stalled", "[holds 2 events]",
				"`outbox scheduled list --overdue`",
			},
		},
		"without a worker, they wait for one": {
			given{overdue, down}, "down overdue", says{"The next worker that runs"},
		},
		"a rejection is quoted": {
			given{overdue, rejected}, "overdue", says{"A constraint or a trigger", "violates no_reminders]"},
		},
		"they may wait for a cron job's next run": {given{overdue, betweenRuns}, noProblem, nil},
		"a cron job excuses no rejection":         {given{overdue, betweenRuns, rejected}, "overdue", nil},
		"a cron job excuses no running worker":    {given{overdue, betweenRuns, otherGroup()}, "overdue", nil},
	}.check(t)
}

func TestReplays(t *testing.T) {
	t.Parallel()
	replaying := func(o *outbox) { o.Replayed = []string{"shop/mail"} }
	examples{
		"a replay is named, but is no fault": {
			given{replaying},
			"replaying",
			says{"well: Delivering, with a replay", "2. …`outbox events pass --state replayed --subscriber shop/mail`"},
		},
		"it explains a lag": {given{replaying, late}, "slow replaying", says{"gets a replay", "!may be slow"}},
		"a hung handler comes first": {
			given{replaying, stuck}, "stuck replaying", says{"A handler hangs"},
		},
	}.check(t)
}
