package status

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/schema"
)

func TestVerdict(t *testing.T) {
	t.Parallel()
	empty := func(o *outbox) { o.IDs = eventsdb.EventIDRangeRow{} }
	justPublished := func(o *outbox) { o.Rates.Published[RateMinutes-1] = 3 }
	dueFor := func(d time.Duration) fact { return func(o *outbox) { o.Total.LongestDue = event7DueFor(d) } }
	examples{
		"an outbox without a problem is healthy": {
			given{}, noProblem, says{"well: Healthy\nEvery event is delivered as it is committed.\n"},
		},
		"an empty outbox is ready": {
			given{empty}, noProblem, says{"well: Ready for the first event", "has no events"},
		},
		"an outbox that was just emptied is not new": {
			given{empty, justPublished}, noProblem, says{"well: Healthy"},
		},
		"a delay of five seconds is not mentioned": {
			given{dueFor(5 * time.Second)}, noProblem, says{"!has waited"},
		},
		"a longer delay is mentioned before it becomes a problem": {
			given{dueFor(20 * time.Second)}, noProblem, says{"well: Healthy", "has waited 20 s"},
		},
		"a problem is a warning": {
			given{paused}, "paused", says{"warn: Delivering, with 1 problem\nNothing is lost.\n"},
		},
		"the database comes first, then the workers, then the events": {
			given{deadLetters(1, "shop/mail", "gone"), overdue, fails(1, "timeout"), frozen, invalidIndex},
			"invalid_index stuck failing overdue dead",
			says{"with 5 problems"},
		},
		"a cron job is healthy between its runs": {
			given{betweenRuns, otherGroup()},
			noProblem,
			says{
				"well: Delivering on a schedule", "No run is overdue. The next run of group shop is due by 13:00:00",
				"!search",
			},
		},
		"a cron job that is running has no deadline": {
			given{nextRunIn(time.Hour), otherGroup(betweenRuns)},
			noProblem,
			says{"run of group search", "!run of group shop"},
		},
		"a standby server cannot see the workers, so it blames none": {
			given{standbyServer, down},
			noProblem,
			says{"warn: This server is a standby", "target_session_attrs=read-write"},
		},
		"row-level security makes all counts doubtful": {
			given{rowsMayBeHidden},
			noProblem,
			says{"warn: Events may be hidden\nRow-level security…events.outbox from role app"},
		},
	}.check(t)
}

func TestNobodyDelivers(t *testing.T) {
	t.Parallel()
	activeAtEleven := func(o *outbox) { o.Rates.LastAt = noon.Add(-time.Hour) }
	examples{
		"on the first day there is no program to start again": {
			given{firstDay},
			noProblem,
			says{"bad: Nobody delivers", "No worker is connected. New events are safe…one runs.", "!again"},
		},
		"the unnamed group alone gets its advice in the summary": {
			given{unnamedGroup, down},
			noProblem,
			says{"bad: Nobody delivers", "Start the worker's program again", "keeps crashing", "!outbox run", "!forget"},
		},
		"a named group gets its advice in a problem": {
			given{down}, "down", says{"bad: Nobody delivers", "!the worker's program"},
		},
		"the last activity is given": {
			given{down, activeAtEleven}, "down", says{"No worker has delivered since 11:00 UTC"},
		},
		"one waiting event is safe": {
			given{down, backlog(1)}, "down", says{"1 event is safe"},
		},
		"several waiting events are safe": {
			given{down, backlog(3)}, "down", says{"3 events are safe"},
		},
		"a program that stands by need not be started": {
			given{unnamedGroup, down, standby}, noProblem, says{"has not taken over…as soon as it does.", "!again"},
		},
		"a missed run is named": {
			given{unnamedGroup, down, nextRunIn(-time.Hour)},
			noProblem,
			says{"The next run of the unnamed group was due by 11:00:00"},
		},
	}.check(t)
}

func TestDegradedWorkers(t *testing.T) {
	t.Parallel()
	newerSchema := func(o *outbox) { o.SchemaVersion = schema.Latest + 1 }
	pooled := func(o *outbox) { o.worker().Application = pgnames.OwnerApplication + " (mail) +pooled" }
	examples{
		"without notifications the verdict is good, but not healthy": {
			given{notify("off")},
			noProblem,
			says{"well: Delivering, but degraded", "outbox migrate notify gated", "!as it is committed"},
		},
		"a pooled worker needs no notifications": {
			given{notify("off"), pooled}, noProblem, says{"well: Healthy"},
		},
		"its listening replica needs them": {
			given{notify("off"), pooled, replica}, noProblem, says{"degraded"},
		},
		"a missing trigger is repaired by a migration": {
			given{notify(schema.Missing)}, noProblem, says{"degraded", "outbox migrate up"},
		},
		"a newer schema needs a newer program, and no migration": {
			given{newerSchema, notify(schema.Missing)}, noProblem, says{"use a newer outbox", "!outbox migrate"},
		},
		"a problem keeps the headline": {
			given{notify("off"), paused}, "paused", says{"with 1 problem", "Nothing is lost. Publishers do not notify"},
		},
		"without a worker nobody is degraded": {
			given{notify(schema.Missing), down}, "down", says{"!trigger"},
		},
	}.check(t)
}

func TestAdoptedTable(t *testing.T) {
	t.Parallel()
	dueFor := func(d time.Duration) fact {
		return func(o *outbox) { o.PerSubscriber[groups.OwnPoller].LongestDue = event7DueFor(d) }
	}
	examples{
		"the service's own poller counts as delivering": {
			given{adopted}, noProblem, says{"well: Adopted: your own poller delivers", "--group NAME", "!forget"},
		},
		"beside a group, the summary says how to retire the poller": {
			given{adopted, otherGroup()},
			noProblem,
			says{"well: Healthy", "`outbox subscriber forget own-poller` retires it"},
		},
		"the poller may take a minute": {
			given{adopted, dueFor(time.Minute)}, noProblem, nil,
		},
		"after that it is behind": {
			given{adopted, dueFor(5 * time.Minute)},
			"slow",
			says{
				"warn: Adopted", "Event 7 has waited 5 min for your own poller", "2. …`outbox subscriber forget own-poller`",
			},
		},
		"the poller's retries are its own business": {
			given{adopted, fails(1, "timeout")}, noProblem, nil,
		},
	}.check(t)
}
