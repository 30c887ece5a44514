package status

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// awaited is a number of events that wait for a release in which mail has two more types.
func awaited(events int64) fact {
	return func(o *outbox) {
		o.group.Awaited = []Awaited{{
			Subscriber: o.mail().Name, Types: []string{"Paid", "Refund*"},
			Since: noon.Add(-time.Hour), Events: states.Number{N: events},
		}}
	}
}

// dropped means that an earlier release had the [awaited] types.
func dropped(o *outbox) { o.group.Awaited[0].Dropped = true }

func TestStoppingWorker(t *testing.T) {
	t.Parallel()
	replicaStops := func(o *outbox) {
		replica(o)
		o.group.Owners[1].report.Stop.Calls = 1
	}
	examples{
		"it has no remedy, since ending its session would repeat events": {
			given{stopping, replica},
			"stopping",
			says{"web-1…still runs 2 calls, until 12:01:00", "The events of its partitions wait", "!1. "},
		},
		"a different release waits for it, and is no second problem": {
			given{stopping, canary}, "stopping", says{"All events of the group wait"},
		},
		"a frozen worker's shutdown is out of date": {
			given{stopping, frozen}, "stuck", nil,
		},
		"it does not explain the lag of another replica": {
			given{replicaStops, late}, "stopping slow", nil,
		},
	}.check(t)
}

func TestDifferingStandby(t *testing.T) {
	t.Parallel()
	runs := func(names ...string) fact {
		return func(o *outbox) { o.worker().report.Subscribers = strings.Join(names, "\n") }
	}
	standbyRuns := func(names ...string) fact {
		return func(o *outbox) { o.group.Differing[0].report.Subscribers = strings.Join(names, "\n") }
	}
	sendsTo := func(address string) fact {
		return func(o *outbox) { o.worker().Application = pgnames.OwnerApplication + " (" + address + ")" }
	}
	examples{
		"an equal standby is no problem": {
			given{standby}, noProblem, nil,
		},
		"both programs are described": {
			given{canary},
			"differing",
			says{"web-1…with mail delivers. The worker on web-3…with mail, refunds stands by", "1. …new group", "!forget"},
		},
		"the summary promises nothing for the standby's subscribers": {
			given{canary}, "differing", says{"the workers that deliver lose nothing", "!Nothing is lost"},
		},
		"an address can be the only difference": {
			given{canary, sendsTo("stdout")}, "differing", says{"with mail (stdout) delivers"},
		},
		"an address that is also the name is given once": {
			given{canary, sendsTo("mail")}, "differing", says{"with mail delivers"},
		},
		"four subscribers are all named": {
			given{runs("a", "b", "c", "d"), canary}, "differing", says{"with a, b, c, d delivers"},
		},
		"of more, only a difference is named, since a terminal cuts long texts": {
			given{runs("a", "b", "c", "d", "e"), canary},
			"differing",
			says{"with 5 subscribers delivers", "with 6 subscribers including refunds stands by"},
		},
		"each worker is described by a subscriber that the other lacks": {
			given{runs("a", "b", "c", "d", "e"), canary, standbyRuns("b", "c", "d", "e", "f")},
			"differing",
			says{"including a delivers", "including f stands by"},
		},
	}.check(t)
}

func TestAwaitedRelease(t *testing.T) {
	t.Parallel()
	examples{
		"an abandoned canary leaves events waiting": {
			given{awaited(3)},
			"awaited",
			says{
				"warn: ",
				"3 events wait for a new version of shop/mail: At 11:00:00 UTC a standby subscribed it to Paid, Refund*",
			},
		},
		"the command gives up only these types of this subscriber": {
			given{awaited(3)},
			"awaited",
			says{"2. …`outbox group forget-standby shop --subscriber shop/mail --type Paid --type 'Refund*'`"},
		},
		"the unnamed group is an empty argument": {
			given{unnamedGroup, awaited(1)}, "awaited", says{"1 event waits", "forget-standby '' --subscriber mail"},
		},
		"a dropped type is deliberate, and keeps the verdict": {
			given{awaited(3), dropped},
			"awaited",
			says{"well: Delivering, except for dropped types\nEvery event of a subscribed type", "a deploy dropped"},
		},
		"without events nothing waits":           {given{awaited(0)}, noProblem, nil},
		"a connected canary may still take over": {given{awaited(3), canary}, "differing", nil},
	}.check(t)
}

func TestMissingSubscriber(t *testing.T) {
	t.Parallel()
	sinceEleven := func(o *outbox) {
		o.Members[0].MissingSince = pgtype.Timestamptz{Time: noon.Add(-time.Hour), Valid: true}
	}
	examples{
		"its events are kept": {
			given{missing},
			"missing",
			says{
				"Nothing is lost", "shop/mail is missing: No worker has this subscriber. Its events are kept",
				"1. Start its program again", "2. …`outbox subscriber forget shop/mail`",
			},
		},
		"the time is given if it is known": {
			given{missing, sinceEleven}, "missing", says{"since 11:00:00"},
		},
		"it is not forgotten while a standby may have it": {
			given{missing, canary}, "differing missing", says{"may have it", "!forget"},
		},
	}.check(t)
}
