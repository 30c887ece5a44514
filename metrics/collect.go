package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/groups"
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(namespace, "", name), help, labels, nil)
}

// gauge is a value that is read at each scrape.
type gauge[T any] struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(T) float64
}

func of[T any](kind prometheus.ValueType, name, help string, value func(T) float64, labels ...string) gauge[T] {
	return gauge[T]{desc(name, help, labels...), kind, value}
}

// Values from the worker's memory.
var ofWorker = []gauge[outbox.Health]{
	of(prometheus.GaugeValue, "running", "1 while the worker runs.", func(h outbox.Health) float64 { return is(h.Running) }),
	of(prometheus.GaugeValue, "partitions", "How many of the 64 parts of the aggregates this worker handles; 0 while it is a standby.", func(h outbox.Health) float64 { return float64(h.Partitions) }),
	of(prometheus.GaugeValue, "listener_connected", "1 while a session listens.", func(h outbox.Health) float64 { return is(h.Connected) }),
	of(prometheus.GaugeValue, "degraded", "1 while something is wrong but the worker still works: the log and /readyz say what.", func(h outbox.Health) float64 { return is(h.Degraded) }),
	of(prometheus.GaugeValue, "clock_offset_seconds", "How far the database's clock is ahead of this machine's.", func(h outbox.Health) float64 { return h.ClockOffset.Seconds() }),
	of(prometheus.GaugeValue, "in_flight_events", "Events that were fetched and whose outcome is not written yet.", func(h outbox.Health) float64 { return float64(h.InFlight) }),
	of(prometheus.GaugeValue, "handling_events", "Events that a handler is working on.", func(h outbox.Health) float64 { return float64(h.Handling) }),
	of(prometheus.GaugeValue, "unsettled_events", "Events that were handled and whose outcome is not written yet.", func(h outbox.Health) float64 { return float64(h.Unsettled) }),
	of(prometheus.CounterValue, "listener_reconnects_total", "How often the listener has connected again.", func(h outbox.Health) float64 { return float64(h.Reconnects) }),
	of(prometheus.CounterValue, "rescued_events_total", "Events that only the sweep found. It should stay 0.", func(h outbox.Health) float64 { return float64(h.Rescues) }),
	of(prometheus.CounterValue, "not_envelopes_total", "Events whose payload was not an envelope, and was delivered as it is.", func(h outbox.Health) float64 { return float64(h.NotEnvelopes) }),
	owner,
}

var lastSweep = desc("last_sweep_timestamp_seconds", "When the owner's sweep last got through a subscriber's undelivered events, in seconds since 1970.")

var away = desc("subscriber_away", "1 while a subscriber's receiver is unavailable, and its events wait.", "subscriber")

var wakes = desc("wakes_total", "What made the worker look for events.", "kind")

func wakesByKind(h outbox.Health) map[string]int64 {
	w := h.Wakes
	return map[string]int64{
		"notification": w.Notifications, "call": w.Calls, "gate": w.Gates, "look": w.Looks, "poll": w.Polls, "retry": w.Retries, "redrive": w.Redrives,
	}
}

// Values that the owner counted in the database.
var ofDatabase = []gauge[sample]{
	of(prometheus.GaugeValue, "pending_events", "Events that the group lacks and that never failed. Counting stops at 100,001.", func(s sample) float64 { return float64(s.Pending) }),
	of(prometheus.GaugeValue, "oldest_pending_age_seconds", "The age of the oldest pending event, counted from occurred_at; 0 without one.", func(s sample) float64 { return s.OldestPendingAge.Seconds() }),
	of(prometheus.GaugeValue, "retrying_events", "Events that failed and will be tried again. Counting stops at 100,001.", func(s sample) float64 { return float64(s.Retrying) }),
	of(prometheus.GaugeValue, "due_events", "Retrying events whose time has come.", func(s sample) float64 { return float64(s.Due) }),
	of(prometheus.GaugeValue, "dead_events", "Dead letters. An event counts for each subscriber that gave it up.", func(s sample) float64 { return float64(s.Dead) }),
	of(prometheus.GaugeValue, "notification_queue_usage_ratio", "How full the server's queue of notifications is, from 0 to 1.", func(s sample) float64 { return s.NotifyQueue }),
	of(prometheus.GaugeValue, "sample_timestamp_seconds", "When the owner counted, in seconds since 1970.", func(s sample) float64 { return unixSeconds(s.taken) }),
}

// Left out if the role cannot read the scheduled events.
var ofScheduled = []gauge[admin.Scheduled]{
	of(prometheus.GaugeValue, "scheduled_events", "Events for later, in all groups. Counting stops at 10,001.", func(s admin.Scheduled) float64 { return float64(s.Events.N) }),
	of(prometheus.GaugeValue, "scheduled_overdue_events", "Scheduled events that are more than five seconds late, or that the outbox refuses.", func(s admin.Scheduled) float64 { return float64(s.Overdue.N) }),
}

// What the owner counted for each subscriber of its group.
var ofSubscriber = []gauge[admin.SubscriberBacklog]{
	of(prometheus.GaugeValue, "subscriber_behind_aggregates", "In how many aggregates a subscriber lacks events. 100,001 and more count as that.", func(b admin.SubscriberBacklog) float64 { return float64(b.Aggregates) }, "subscriber"),
	of(prometheus.GaugeValue, "subscriber_oldest_age_seconds", "The age of the oldest event that a subscriber lacks and will get, counted from occurred_at; 0 without one.", func(b admin.SubscriberBacklog) float64 { return b.OldestAge.Seconds() }, "subscriber"),
	of(prometheus.GaugeValue, "subscriber_paused", "1 while an operator has paused a subscriber.", func(b admin.SubscriberBacklog) float64 { return is(!b.PausedAt.IsZero()) }, "subscriber"),
	of(prometheus.GaugeValue, "subscriber_dead_events", "Events that a subscriber gave up.", func(b admin.SubscriberBacklog) float64 { return float64(b.Dead) }, "subscriber"),
	of(prometheus.GaugeValue, "subscriber_missing", "1 while the group runs without a registered subscriber.", func(b admin.SubscriberBacklog) float64 { return is(b.Missing) }, "subscriber"),
}

var groupInfo = desc("group_info", "1, with the worker's group; empty for the unnamed one.", "group")

// What the owner saw of every group, because a group that is down cannot report itself.
var ofGroup = []gauge[admin.GroupPresence]{
	of(prometheus.GaugeValue, "group_partitions", "How many of a group's 64 partitions have a worker; 0 while the group is down.", func(g admin.GroupPresence) float64 { return float64(g.Partitions) }, "group"),
	of(prometheus.GaugeValue, "group_differing_workers", "Workers that stand by in a group because they run another program.", func(g admin.GroupPresence) float64 { return float64(g.Differing) }, "group"),
}

// Describe implements [prometheus.Collector].
func (m *Metrics) Describe(to chan<- *prometheus.Desc) {
	for _, c := range m.pushed {
		c.Describe(to)
	}
	for _, g := range ofWorker {
		to <- g.desc
	}
	for _, g := range ofDatabase {
		to <- g.desc
	}
	for _, g := range ofSubscriber {
		to <- g.desc
	}
	for _, g := range ofGroup {
		to <- g.desc
	}
	for _, g := range ofScheduled {
		to <- g.desc
	}
	to <- groupInfo
	to <- lastSweep
	to <- wakes
	to <- away
}

// Collect implements [prometheus.Collector]. It does not ask the database.
func (m *Metrics) Collect(to chan<- prometheus.Metric) {
	for _, c := range m.pushed {
		c.Collect(to)
	}
	var h outbox.Health
	var interval time.Duration
	if w := m.worker.Load(); w != nil {
		h = w.Health()
		interval = w.SampleInterval()
	}
	for _, g := range ofWorker {
		to <- prometheus.MustNewConstMetric(g.desc, g.kind, g.value(h))
	}
	to <- prometheus.MustNewConstMetric(groupInfo, prometheus.GaugeValue, 1, m.group())
	if !h.LastSweep.IsZero() { // the owner has completed one
		to <- prometheus.MustNewConstMetric(lastSweep, prometheus.GaugeValue, unixSeconds(h.LastSweep))
	}
	for kind, n := range wakesByKind(h) {
		to <- prometheus.MustNewConstMetric(wakes, prometheus.CounterValue, float64(n), kind)
	}
	for _, r := range h.Receivers {
		to <- prometheus.MustNewConstMetric(away, prometheus.GaugeValue, is(!r.AwaySince.IsZero()), groups.Stored(m.group(), r.Subscriber))
	}
	s := m.sample.Load()
	if s == nil || !h.Keeper || time.Since(s.taken) > stale(interval) {
		return // the others know nothing of the database
	}
	for _, g := range ofDatabase {
		to <- prometheus.MustNewConstMetric(g.desc, g.kind, g.value(*s))
	}
	if s.Scheduled.Readable {
		for _, g := range ofScheduled {
			to <- prometheus.MustNewConstMetric(g.desc, g.kind, g.value(s.Scheduled))
		}
	}
	for _, workers := range s.Groups {
		for _, g := range ofGroup {
			to <- prometheus.MustNewConstMetric(g.desc, g.kind, g.value(workers), workers.Name)
		}
	}
	for _, b := range s.Subscribers {
		for _, g := range ofSubscriber {
			to <- prometheus.MustNewConstMetric(g.desc, g.kind, g.value(b), b.Subscriber)
		}
	}
}

func is(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func unixSeconds(t time.Time) float64 { return float64(t.UnixNano()) / 1e9 }
