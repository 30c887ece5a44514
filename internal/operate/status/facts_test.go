package status

import (
	"fmt"
	"time"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/schema"
)

// noon is the time of every diagnosis.
var noon = time.Date(2030, 5, 6, 12, 0, 0, 0, time.UTC)

// outbox describes the situation that [Look] finds.
type outbox struct {
	*facts
	group  Group // the group that an example is about; facts.Groups has any others
	lastID int64 // of the events that the example has added
}

// fact changes an outbox. The facts in this file serve several topics.
type fact func(*outbox)

// healthyOutbox has the group shop, with the subscriber mail and the worker on web-1.
func healthyOutbox() *outbox {
	o := &outbox{facts: newFacts()}
	o.Counter = &states.Counter{Roster: &states.Roster{}, PerSubscriber: make(map[string]*states.Counts)}
	o.At = noon
	o.SchemaVersion = schema.Latest
	o.Notify = "gated"
	o.IDs = eventsdb.EventIDRangeRow{FirstID: 1, LastID: 100}
	o.Rates = &Rates{schedules: make(map[string]inspect.RetrySchedule)}
	o.group = groupOf("shop", workerOn(1))
	subscriber("mail")(o)
	return o
}

func groupOf(name string, worker Owner) Group {
	return Group{GroupWorkers: GroupWorkers{Name: name, Owners: []Owner{worker}}}
}

// workerOn returns the worker on the host web-N. It has the process id 10N and the session 20N.
func workerOn(n int) Owner {
	w := Owner{Session: Session{PID: int32(200 + n), User: "app"}, Partitions: pgnames.Partitions, sessionAge: time.Hour}
	w.report.Subscribers = "mail"
	w.report.Process = presence.Process{Host: fmt.Sprint("web-", n), ID: 100 + n}
	return w
}

func (o *outbox) mail() *SubscriberStatus { return &o.group.Subscribers[0] }
func (o *outbox) worker() *Owner          { return &o.group.Owners[0] }

// facts applies g to a healthy outbox, and sums the groups up as [Look] does.
func (g given) facts() *facts {
	o := healthyOutbox()
	for _, apply := range g {
		apply(o)
	}
	o.Groups = append(o.Groups, o.group)
	for _, group := range o.Groups {
		o.Subscribers = append(o.Subscribers, group.Subscribers...)
		o.Workers.Owners = append(o.Workers.Owners, group.Owners...)
		o.Workers.StandingBy = append(o.Workers.StandingBy, group.StandingBy...)
	}
	return o.facts
}

func (g given) diagnose() *Overview {
	f := g.facts()
	f.diagnose()
	return f.Overview
}

// Groups and subscribers.

func subscriber(name string) fact {
	return func(o *outbox) {
		s := SubscriberStatus{Name: groups.Stored(o.group.Name, name), Group: o.group.Name}
		o.group.Subscribers = append(o.group.Subscribers, s)
		row := eventsdb.KnownSubscribersRow{Name: s.Name, GroupName: s.Group, Registered: true}
		o.Members = append(o.Members, &states.Member{KnownSubscribersRow: row})
		o.PerSubscriber[s.Name] = &states.Counts{}
	}
}

// firstDay is an outbox on which no worker has registered.
func firstDay(o *outbox) {
	o.group = Group{}
	o.Members = nil
}

// unnamedGroup replaces the group shop, so it must be an example's first fact.
func unnamedGroup(o *outbox) {
	o.group.Name = ""
	o.group.Subscribers = nil
	o.Members = nil
	subscriber("mail")(o)
}

// adopted is a table that only the service's own poller reads.
func adopted(o *outbox) {
	o.group = Group{OwnPoller: true}
	o.Members = nil
	subscriber(groups.OwnPoller)(o)
	o.group.Subscribers[0].ownPoller = true
}

// otherGroup adds the group search, with the worker on web-9 and facts about its sessions.
func otherGroup(facts ...fact) fact {
	return func(o *outbox) {
		other := &outbox{group: groupOf("search", workerOn(9))}
		for _, apply := range facts {
			apply(other)
		}
		o.Groups = append(o.Groups, other.group)
	}
}

func down(o *outbox) {
	o.group.Owners = nil
}

func betweenRuns(o *outbox) {
	o.group.Owners = nil
	o.group.BetweenRuns = true
	nextRunIn(time.Hour)(o)
}

func nextRunIn(d time.Duration) fact {
	return func(o *outbox) { o.group.lastRun.NextBy = noon.Add(d) }
}

func partlyServed(o *outbox) {
	o.worker().Partitions = 40
}

func paused(o *outbox) {
	o.mail().PausedAt = new(noon.Add(-time.Hour))
}

func breakerOpen(o *outbox) {
	o.mail().AwaySince = new(noon.Add(-time.Minute))
	o.mail().Reason = "503 Service\n  Unavailable"
}

func missing(o *outbox) {
	o.mail().Missing = true
}

// Workers.

func replica(o *outbox) { o.group.Owners = append(o.group.Owners, workerOn(2)) }

func standby(o *outbox)       { o.group.StandingBy = append(o.group.StandingBy, workerOn(3).Session) }
func withoutReport(o *outbox) { o.worker().report = presence.Report{} }
func stopping(o *outbox)      { o.worker().report.Stop = presence.Stop{Calls: 2, By: noon.Add(time.Minute)} }

func frozen(o *outbox) {
	o.worker().Silent = 30 * time.Second
}

// canary is a standby that also has the subscriber refunds.
func canary(o *outbox) {
	w := workerOn(3).Session
	w.report.Subscribers = o.worker().report.Subscribers + "\nrefunds"
	o.group.StandingBy = append(o.group.StandingBy, w)
	o.group.Differing = append(o.group.Differing, w)
}

// Events.

// backlog is a number of events that wait for mail.
func backlog(n int64) fact {
	return func(o *outbox) {
		o.Total.Undelivered = n
		o.group.Lacks.N = n
		o.mail().Lacks.N = n
		o.PerSubscriber[o.mail().Name].Pending = n
	}
}

// backlogCapped means that mail has more events than were counted.
func backlogCapped(o *outbox) {
	o.Total.Capped = true
	o.mail().Lacks.AtLeast = true
	o.PerSubscriber[o.mail().Name].Capped = true
}

func event7DueFor(d time.Duration) states.EventTime { return states.EventTime{ID: 7, At: noon.Add(-d)} }

// lateWithoutWorker is an event of mail that has waited for ten minutes in an unserved partition.
func lateWithoutWorker(o *outbox) {
	o.mail().late = &lateEvent{EventTime: event7DueFor(10 * time.Minute), Partition: 5}
}

// late is such an event in a partition of the worker on web-1.
func late(o *outbox) {
	lateWithoutWorker(o)
	o.mail().late.Worker = o.worker()
}

// stuck is a late event while no handler call returns.
func stuck(o *outbox) {
	late(o)
	o.mail().late.Stuck = true
}

// The database.

func standbyServer(o *outbox) { o.Standby = true }

func copyOfProduction(o *outbox) {
	o.Protection = schema.Protection{Production: "ep-a", Server: "ep-b"}
}
func notify(mode string) fact { return func(o *outbox) { o.Notify = mode } }

func rowsMayBeHidden(o *outbox) {
	o.RowSecurity = []eventsdb.RowSecurityRow{{Name: "outbox", Role: "app"}}
}

func allRowsHidden(o *outbox) {
	rowsMayBeHidden(o)
	o.RowSecurity[0].Closed = true
}

func withIncident(found incident.Incident) fact {
	return func(o *outbox) { o.Incidents = append(o.Incidents, &found) }
}

var (
	lockedTable     = withIncident(incident.Incident{Kind: incident.Locked, StopsAll: true})
	lockedEvent     = withIncident(incident.Incident{Kind: incident.Locked})
	readOnly        = withIncident(incident.Incident{Kind: incident.ReadOnly, StopsAll: true})
	invalidIndex    = withIncident(incident.Incident{Kind: incident.InvalidIndex})
	connectionLimit = withIncident(incident.Incident{Kind: incident.Connections})
)
