package status

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// deadLetters adds n dead letters with one error. The newest has the id 7.
func deadLetters(n int64, subscriber, lastError string) fact {
	return func(o *outbox) {
		o.Total.Dead += n
		o.NewestDead = append(o.NewestDead, eventsdb.DeadEventsRow{Subscriber: subscriber, Error: lastError, Events: n, LastID: 7})
	}
}

// unclaimed adds a dead letter whose type has no subscriber.
func unclaimed(eventType string) fact {
	return func(o *outbox) {
		deadLetters(1, "", fmt.Sprintf("nobody wants %q", eventType))(o)
		o.NewestDead[len(o.NewestDead)-1].Unclaimed = true
	}
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()
	capped := func(o *outbox) { o.Total.DeadCapped = true }
	examples{
		"one is named by its id": {
			given{deadLetters(1, "mail", "410\n Gone")},
			"dead",
			says{"1 dead letter: It is not retried automatically", "[id 7][filter dead][1× mail: 410 Gone]"},
		},
		"several are one problem, with the most frequent cause first": {
			given{deadLetters(3, "crm", "gone"), deadLetters(2, "mail", "no order 7"), deadLetters(2, "mail", "no order 8")},
			"dead",
			says{"7 dead letters: They are", "[events 7][filter dead][4× mail: no order 7][3× crm: gone]"},
		},
		"a capped count is a lower bound": {
			given{deadLetters(2, "mail", "gone"), capped}, "dead", says{"2+ dead letters"},
		},
		"a type without a subscriber needs one, and no retry": {
			given{unclaimed("Paid")},
			"dead",
			says{"no subscriber in any group", "To ignore a type", "!retries or discards"},
		},
		"a deploy that adds the type needs no action": {
			given{unclaimed("Paid"), awaited(1), canary}, "differing dead", says{"Do not discard those"},
		},
		"after its rollback, no deploy will deliver them": {
			given{unclaimed("Paid"), awaited(1)}, "awaited dead", says{"!Do not discard"},
		},
		"each such type is a cause of its own": {
			given{unclaimed("Paid"), unclaimed("Sent")}, "dead", says{`[1× …"Paid"][1× …"Sent"]`},
		},
		"a failure in the event's row names no subscriber, but had one": {
			given{deadLetters(2, "", "gone")}, "dead", says{"retries or discards", "[2× gone]", "!To ignore a type"},
		},
		"both kinds together get both pieces of advice": {
			given{unclaimed("Paid"), deadLetters(1, "mail", "gone")}, "dead", says{"retries or discards…To ignore a type"},
		},
	}.check(t)
}

func TestDeadLettersAreCountedBySubscriberAndCause(t *testing.T) {
	t.Parallel()
	dead := func(subscriber, lastError string) fact { return deadLetters(1, subscriber, lastError) }
	wrapped := strings.Repeat("handle event: ", 12)
	longName := strings.Repeat("warehouse-", 10)
	for name, c := range map[string]struct {
		a, b  fact
		lines int
	}{
		"two causes behind a long prefix": {dead("", wrapped+"no stock"), dead("", wrapped+"no account"), 2},
		"one cause behind a long prefix":  {dead("", wrapped+"no order 7"), dead("", wrapped+"no order 1234"), 1},
		"two causes behind a long name":   {dead(longName, "no stock"), dead(longName, "no account"), 2},
		"numbered subscribers":            {dead("view-1", "no stock"), dead("view-2", "no stock"), 2},
		"two statuses":                    {dead("hook", "400 refused"), dead("hook", "422 refused"), 2},
		"responses that end differently":  {dead("", "400 "+wrapped+"req_x"), dead("", "400 "+wrapped+"req_y"), 1},
		"an id at the end":                {dead("", "no such order: 200"), dead("", "no such order: 301"), 1},
		"a colon in a quoted value":       {dead("", `bad subject "Re: tax"`), dead("", `bad subject "Re: rent"`), 1},
	} {
		got := given{c.a, c.b}.diagnose().Problems[0].Errors
		if len(got) != c.lines {
			t.Errorf("%s: got %d lines, want %d, one for each subscriber and cause: %v", name, len(got), c.lines, got)
		}
	}
}

// withdrawn adds n dead letters that an operator has withdrawn.
func withdrawn(n int, subscriber, lastError string) fact {
	return func(o *outbox) {
		deadLetters(int64(n), subscriber, lastError)(o)
		o.NewestDead[len(o.NewestDead)-1].Withdrawn = true
	}
}

func TestWithdrawnEvents(t *testing.T) {
	t.Parallel()
	examples{
		"they are no failures": {
			given{withdrawn(3, "mail", "given up")},
			"withdrawn",
			says{"3 withdrawn events", "[events 3][filter withdrawn]", "!given up"},
		},
		"failures stand apart from them": {
			given{withdrawn(300, "mail", "given up"), deadLetters(2, "mail", "gone")},
			"dead withdrawn",
			says{"2 dead letters", "[events 2][filter dead][2× mail: gone]", "300 withdrawn events", "!given up"},
		},
		"many of them hide no failure": {
			given{withdrawn(ProblemsAtMost+1, "mail", "given up"), deadLetters(2, "mail", "gone"), func(o *outbox) {
				o.Total.Dead = ProblemsAtMost + 1
				o.Total.DeadCapped = true
			}},
			"dead withdrawn",
			says{"[events 2][filter dead][2× mail: gone]"},
		},
		"a passed event without an error has a cause": {
			given{deadLetters(1, "", "")}, "dead", says{"[1× given up by an operator]"},
		},
	}.check(t)
}
