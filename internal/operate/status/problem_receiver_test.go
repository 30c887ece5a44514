package status

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
)

// throttledTo is the adaptive rate limit of mail in the worker on web-1.
func throttledTo(rate float64) fact {
	return func(o *outbox) {
		o.mail().RateLimit = rate
		o.mail().Lacks.N = 1
		o.mail().RateLimitStatus = "429"
		o.worker().report.Limits = &presence.Limits{o.mail().Name: {Rate: rate}}
	}
}

func TestThrottledReceiver(t *testing.T) {
	t.Parallel()
	examples{
		"only a worker with a limit is named": {
			given{throttledTo(1500), replica},
			"throttled",
			says{"shop/mail is throttled: Its receiver answered 429", "web-1…to 1,500 calls a second", "!web-2"},
		},
		"a low rate keeps its fraction": {
			given{throttledTo(0.254)}, "throttled", says{"to 0.25 calls a second"},
		},
		"a frozen worker's limit is out of date": {
			given{throttledTo(5), frozen}, "stuck throttled", says{"!calls a second"},
		},
	}.check(t)
}

func TestUnavailableReceiver(t *testing.T) {
	t.Parallel()
	runEndedWith := func(status string) fact {
		return func(o *outbox) {
			o.group.lastRun.EndedAt = noon.Add(-time.Hour)
			o.group.lastRun.Unavailable = map[string]string{o.mail().Name: status}
		}
	}
	refused := runEndedWith("503")
	examples{
		"an open circuit breaker holds up all events, and needs no remedy": {
			given{breakerOpen, backlog(3)},
			"away",
			says{"shop/mail is unavailable: …open since 11:59:00", "[holds 3 events]", "503 Service Unavailable]", "!1. "},
		},
		"the response that ended a run is named": {
			given{betweenRuns, backlog(3), refused},
			"away",
			says{"was unavailable: The last run ended at 11:00:00…answered 503"},
		},
		"without an HTTP status, the log has the error": {
			given{betweenRuns, backlog(3), runEndedWith("")}, "away", says{"the worker's log has the error"},
		},
		"a backlog between runs is normal":               {given{betweenRuns, backlog(3)}, noProblem, nil},
		"the last run does not matter without a backlog": {given{betweenRuns, refused}, noProblem, nil},
		"the last run does not matter during the next":   {given{backlog(3), refused}, noProblem, nil},
		"an open circuit breaker hides the last run":     {given{betweenRuns, backlog(3), refused, breakerOpen}, "away", nil},
		"a pause hides the last run":                     {given{betweenRuns, backlog(3), refused, paused}, "paused", nil},
		"a pause hides an open circuit breaker":          {given{breakerOpen, paused}, "paused", nil},
	}.check(t)
}
