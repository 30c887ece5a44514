package status

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
)

// reportsPause makes the group's newest worker report a pause of mail, and derives the subscriber's
// state as [Look] does. So it must follow the other facts about the worker and operators.
func reportsPause(left time.Duration, endsOnResume bool) fact {
	return func(o *outbox) {
		s := o.mail()
		pause := presence.Pause{Since: noon, Until: noon.Add(left), Status: "429", EndsOnResume: endsOnResume}
		o.group.Owners[len(o.group.Owners)-1].report.Pauses = &presence.Pauses{s.Name: pause}
		s.pauses = pausesOf(o.group.Owners, s.Name, s.PausedAt != nil, noon)
		if len(s.pauses) > 0 {
			s.AwaySince = &pause.Since
		}
	}
}

func TestPauseThatAReceiverRequests(t *testing.T) {
	t.Parallel()
	anHour := reportsPause(time.Hour, false)
	examples{
		"the problem names its end, the error and the way out": {
			given{anHour, backlog(3), fails(1, "429 no quota", attempts(0))},
			"away",
			says{
				"shop/mail is paused by its receiver: Its receiver answered 429…web-1…until 13:00:00 UTC…A retry does not end",
				"[holds 3 events]", "429 no quota]", "1. …`outbox events list", "2. …`outbox pause shop/mail && outbox resume shop/mail`",
			},
		},
		"a pause of a day names the date": {given{reportsPause(24*time.Hour, false)}, "away", says{"until 7 May, 12:00 UTC"}},
		"no probe runs during a pause":    {given{breakerOpen, anHour}, "away", says{"until 13:00:00", "!circuit breaker"}},
		"after the pause, probes do":      {given{breakerOpen, reportsPause(0, false)}, "away", says{"circuit breaker", "!pause"}},
		"a replica that does not pause is not named": {
			given{replica, anHour}, "away", says{"web-2…until 13:00:00", "!web-1"},
		},
		"each replica has its own end": {
			given{anHour, replica, reportsPause(2*time.Hour, false)}, "away", says{"web-2…until 14:00:00…web-1…until 13:00:00"},
		},
		"a frozen worker's pause is out of date": {given{frozen, anHour}, "stuck", says{"!until 13:00:00"}},
		"an operator's pause mentions it": {
			given{paused, reportsPause(time.Hour, true)}, "paused", says{"until 13:00:00 UTC. A resume ends both"},
		},
		"a resume has ended it, even if the report is not rewritten yet": {given{reportsPause(time.Hour, true)}, noProblem, nil},
	}.check(t)
}

func TestEventsThatAReceiverPostpones(t *testing.T) {
	t.Parallel()
	postponed := fails(12, "503", attempts(0), retryIn(time.Hour))
	probes := says{"as soon as the receiver accepts one", "!postponed", "!1. "}
	examples{
		"an open circuit breaker does not probe with them": {
			given{breakerOpen, postponed},
			"away",
			says{"not tried before 13:00:00 UTC", "!as soon as", "2. …`outbox events retry --state retrying --subscriber shop/mail`"},
		},
		"no retry is advised for a 429, whose pause is not reported": {
			given{breakerOpen, postponed, func(o *outbox) { o.mail().Reason = "429 no quota" }},
			"away",
			says{"not tried before 13:00:00 UTC", "!1. "},
		},
		"it probes with an event that is due soon": {given{breakerOpen, postponed, fails(1, "503 x", attempts(0))}, "away", probes},
		"a retry delay is no postponement":         {given{breakerOpen, fails(1, "500", retryIn(time.Hour))}, "away", probes},
	}.check(t)
}
