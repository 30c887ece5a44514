package status

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestGroupIsDown(t *testing.T) {
	t.Parallel()
	gatesPublishedAt := func(o *outbox) { o.group.gatesPublishedAt = true }
	crmIsFurtherBehind := func(o *outbox) {
		subscriber("crm")(o)
		o.group.Subscribers[1].Lacks.N = 9
		o.group.Lacks.N = 9
	}
	examples{
		"its own program must start, since another would consume its events": {
			given{down, otherGroup()},
			"down",
			says{
				"warn: ", "Group shop is down", "[group shop]", "keeps crashing", "1. Start its program again",
				"2. If it is permanently gone…`outbox group forget shop`", "!outbox run",
			},
		},
		"without a backlog there is nothing to list": {
			given{down}, "down", says{"archive cannot delete", "!published_at", "![filter"},
		},
		"it can hold up published_at": {
			given{down, gatesPublishedAt}, "down", says{"They get no published_at"},
		},
		"the filter lists the longest backlog": {
			given{down, backlog(3), crmIsFurtherBehind},
			"down",
			says{"[holds 9 events][filter unpublished subscriber=shop/crm]"},
		},
		"the unnamed group is an empty argument": {
			given{unnamedGroup, down, gatesPublishedAt, otherGroup()},
			"down",
			says{"The unnamed group is down: …They get no published_at", "`outbox group forget ''`"},
		},
		"a group without a schedule has no next run": {
			given{down}, "down", says{"!next run"},
		},
		"a missed run is named": {
			given{down, nextRunIn(-time.Hour)}, "down", says{"The next run of group shop was due by 11:00:00"},
		},
		"a group with a standby is neither started nor forgotten": {
			given{down, standby}, "down", says{"1. The worker on web-3…takes over", "!again", "!forget", "!crashing"},
		},
	}.check(t)
}

func TestStalledWorkers(t *testing.T) {
	t.Parallel()
	replicaWithTen := func(o *outbox) {
		replica(o)
		o.group.Owners[1].Partitions = 10
	}
	examples{
		"a silent worker's session is to be ended": {
			given{frozen, replica},
			"stuck",
			says{
				"may hang: The worker on web-1 (process 101, session 201) has been silent for 30 s",
				"pg_terminate_backend(201)",
			},
		},
		"unserved partitions point to the replica that has the fewest": {
			given{partlyServed, replicaWithTen},
			"stuck",
			says{"No replica serves 14 partitions of group shop", "web-2…only 10 of 64", "pg_terminate_backend(202)"},
		},
	}.check(t)
}

func TestLaggingSubscriber(t *testing.T) {
	t.Parallel()
	processOne := func(o *outbox) { o.worker().report.ID = 1 }
	backfilling := func(o *outbox) { o.mail().Started = new(0.4) }
	examples{
		"a slow handler needs no restart": {
			given{late, backlog(3)},
			"slow",
			says{
				"shop/mail is behind: Event 7 has waited for 10 min. The worker on web-1…partition, 5", "may be slow",
				"[events 3][holds 3 events]", "!restart", "!/readyz",
			},
		},
		"an event without a worker is not blamed on the handler": {
			given{lateWithoutWorker}, "slow", says{"No replica serves its partition, 5", "!handler"},
		},
		"a worker that the role cannot see may hang": {
			given{late, func(o *outbox) { o.mail().late.Worker.sessionAge = -1 }}, "slow", says{"may hang…pg_monitor"},
		},
		"a hung handler's process is stopped, then killed, and only on its host": {
			given{stuck},
			"stuck",
			says{
				"shop/mail is stuck: …No call of the handler has ended",
				"1. If its log says settle_failing…`test \"$(uname -n)\" = web-1 && kill 101`",
				"2. …= web-1 && kill -9 101`",
			},
		},
		"a container's first process cannot be killed from inside": {
			given{stuck, processOne}, "stuck", says{"2. …restart its container", "!kill -9"},
		},
		"a worker without a report is known only by its session": {
			given{stuck, withoutReport},
			"stuck",
			says{"The worker of session 201", "only in its log and /readyz", "1. …pg_terminate_backend(201)", "!kill"},
		},
		"a backfill shows its progress instead of a lag": {
			given{late, backfilling}, "starting", says{"shop/mail is starting: …40 %", "`outbox status --watch`"},
		},
	}.check(t)
}

// Advice on a symptom, such as a restart, would repeat events and leave the cause.
func TestCausesHideTheirSymptoms(t *testing.T) {
	t.Parallel()
	holder := holdsLock(31, "psql")
	examples{
		"a lock explains a lag":                       {given{stuck, lockedEvent}, "locked", nil},
		"a read-only database explains a lag":         {given{stuck, readOnly}, "read_only", nil},
		"a connection limit explains no lag":          {given{stuck, connectionLimit}, "connections stuck", nil},
		"a copy of production explains a lag":         {given{stuck, copyOfProduction}, "worker", nil},
		"a policy that hides all rows explains a lag": {given{stuck, allRowsHidden}, noProblem, nil},
		"any other policy explains no lag":            {given{stuck, rowsMayBeHidden}, "stuck", nil},
		"failing marks explain a lag":                 {given{stuck, reports(presence.Marks)}, "marks", nil},
		"a full pool explains a lag":                  {given{stuck, reports(presence.PoolFull)}, "worker", nil},
		"a degraded worker explains no lag":           {given{stuck, reports(presence.Polling)}, "degraded stuck", nil},
		"a rate limit explains a lag":                 {given{late, throttledTo(5)}, "throttled", nil},
		"a rate limit explains no hung handler":       {given{stuck, throttledTo(5)}, "throttled stuck", nil},
		"a shutdown explains a lag":                   {given{stuck, stopping}, "stopping", nil},
		"a lock holder explains no lag of a worker":   {given{late, holder}, "stuck slow", nil},

		"a shutdown explains an unserved event":    {given{lateWithoutWorker, stopping}, "stopping", nil},
		"another group's shutdown does not":        {given{lateWithoutWorker, otherGroup(stopping)}, "stopping slow", nil},
		"a lock holder explains an unserved event": {given{lateWithoutWorker, holder}, "stuck", nil},
		"another group's lock holder does not":     {given{lateWithoutWorker, otherGroup(holder)}, "stuck slow", nil},

		"a lock holder explains unserved partitions": {given{partlyServed, holder}, "stuck", says{"!No replica"}},
		"a shutdown explains unserved partitions":    {given{partlyServed, stopping}, "stopping", nil},
		"a lock explains unserved partitions":        {given{partlyServed, lockedTable}, "locked", nil},
		"failing marks explain unserved partitions":  {given{partlyServed, reports(presence.Marks)}, "marks", nil},
	}.check(t)
}

func TestStandbyServerExplainsEveryLag(t *testing.T) {
	t.Parallel()
	facts := given{stuck, standbyServer}.facts()
	facts.diagnose()
	if !facts.Subscribers[0].late.Explained {
		t.Error("Explained = false, want true: a standby cannot tell that a subscriber is stuck")
	}
}

func TestDelayedPublishedAt(t *testing.T) {
	t.Parallel()
	unstampedFor := func(d time.Duration) fact {
		return func(o *outbox) { o.Unstamped = states.Counts{Undelivered: 3, LongestDue: event7DueFor(d)} }
	}
	delayed := unstampedFor(5 * time.Minute)
	stamps := func(o *outbox) { o.group.Stamps = true }
	examples{
		"it is reported if nothing explains it": {
			given{delayed, stamps},
			"slow",
			says{"3 events not marked as published: …after 5 min", "[events 3][filter pending]"},
		},
		"a minute is normal":                   {given{unstampedFor(time.Minute)}, noProblem, nil},
		"a group that is down explains it":     {given{delayed, otherGroup(down)}, "down", nil},
		"a lock explains it":                   {given{delayed, lockedEvent}, "locked", nil},
		"a copy of production explains it":     {given{delayed, copyOfProduction}, "worker", nil},
		"the absence of workers explains it":   {given{firstDay, delayed}, noProblem, nil},
		"a cron job that sets it explains it":  {given{delayed, otherGroup(betweenRuns, stamps)}, noProblem, nil},
		"another cron job does not explain it": {given{delayed, otherGroup(betweenRuns)}, "slow", nil},
		"a dropped type does not explain it":   {given{delayed, awaited(3), dropped}, "awaited slow", nil},
	}.check(t)
}
