package status

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// An exact filter is offered for a retry, so it must select no failure of another problem.
func TestRetryFilter(t *testing.T) {
	t.Parallel()
	const two = "failing failing"
	long := strings.Repeat("very ", 12)
	timeouts := fails(2, "timeout")
	examples{
		"it names the subscriber and the error": {
			given{timeouts}, "failing", says{"[filter retrying subscriber=shop/mail error=timeout][exact]", "!No filter"},
		},
		"the outbox's only subscriber is left out": {
			given{unnamedGroup, timeouts}, "failing", says{"[filter retrying error=timeout][exact]"},
		},
		"the only subscriber is named beside a failure that is not its own": {
			given{unnamedGroup, timeouts, fails(1, "timeout", inEventRow(""))},
			two,
			says{"subscriber=mail error=timeout][exact]"},
		},
		"without a subscriber, it must differ from the failures of all": {
			given{fails(2, "timeout", inEventRow("")), fails(1, "timeout")},
			two,
			says{"[filter retrying error=timeout][2×"},
		},
		"a failure that the subscriber shares with another would match too": {
			given{unnamedGroup, subscriber("crm"), timeouts, fails(1, "timeout", inEventRow("mail", "crm"))},
			two,
			says{"![exact]"},
		},
		"it quotes the longest piece between the values": {
			given{fails(2, `user "ana": mailbox is full, 7 left`)}, "failing", says{"error=mailbox is full][exact]"},
		},
		"it keeps a leading status": {
			given{fails(2, "500 Oops"), fails(1, "502 Oops")}, two, says{"error=500 Oops][exact]"},
		},
		"it leaves a broker's address out": {
			given{fails(2, "produce to kafka:9092: full")}, "failing", says{"error=full][exact]"},
		},
		"it quotes only what all errors have": {
			given{fails(1, "mail is down 1 again"), fails(1, "mail is\ndown 2 again")},
			"failing",
			says{"error=again][exact]"},
		},
		"a long phrase is cut at a space within 40 characters": {
			given{fails(2, "the mailbox of this customer is temporarily full")},
			"failing",
			says{"error=the mailbox of this customer is]"},
		},
		"a long word is cut at 40 characters": {
			given{fails(2, strings.Repeat("ü", 39)+"xy")}, "failing", says{"üx][exact]"},
		},
		"a phrase stays whole if only its end differs": {
			given{fails(2, long+"slow"), fails(1, long+"full")}, two, says{"very slow][exact]"},
		},
		"the type is added if the error is part of another": {
			given{timeouts, fails(1, "read timeout", ofType("Sent"))}, two, says{"type=Paid error=timeout][exact]"},
		},
		"a type that only some events have is not added": {
			given{timeouts, fails(1, "timeout", ofType("Due")), fails(1, "read timeout", ofType("Sent"))},
			two,
			says{"!type="},
		},
		"an unprintable type is not added": {
			given{fails(2, "timeout", ofType("Paid\x1b")), fails(1, "read timeout")}, two, says{"!type="},
		},
		"without a difference other than case, it only serves to list": {
			given{timeouts, fails(1, "read TIMEOUT")},
			two,
			says{"mail error=timeout][2×", "No filter selects only these events"},
		},
		"a single event needs no filter": {
			given{fails(1, "timeout"), fails(1, "read timeout")}, two, says{"!No filter"},
		},
		"another error is searched beyond its shown part": {
			given{timeouts, fails(1, strings.Repeat(long, 10)+"timeout")}, two, says{"No filter"},
		},
		"an error that is too long to search may match": {
			given{timeouts, fails(1, strings.Repeat("x", 2049))}, two, says{"No filter"},
		},
		"the longest error that a worker stores is searched whole": {
			given{timeouts, fails(1, strings.Repeat("x", 2048))}, two, says{"error=timeout][exact]"},
		},
		"errors without a phrase need none if no others exist": {
			given{fails(2, "7")}, "failing", says{"[filter retrying subscriber=shop/mail][exact]"},
		},
		"failures that were not counted could have any error": {
			given{fails(2, "7"), failuresCapped}, "failing", says{"![exact]"},
		},
	}.check(t)
}

// A phrase must stay the same when the CLI sanitises it for a terminal, and when the console trims
// it as a parameter.
func FuzzPhrases(f *testing.F) {
	for _, seed := range []string{
		"", "503 it's down", "a\x00b\xff   c\u00a0d", strings.Repeat("주문 ", 40), "kafka: produce to a:1: full",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, lastError string) {
		for _, phrase := range phrases(lastError) {
			err := inspect.Filter{ErrorContains: phrase}.Validate()
			if err != nil {
				t.Errorf("a filter refuses the phrase %q: %v", phrase, err)
			}
			if phrase == "" {
				t.Error("got an empty phrase, which would match every error")
			}
			if got := strings.TrimSpace(words.Clean(phrase)); got != phrase {
				t.Errorf("the phrase arrives as %q, want %q", got, phrase)
			}
		}
	})
}
