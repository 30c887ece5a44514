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

// scrapedMetric is a metric whose value is computed from a snapshot of type T at each scrape.
type scrapedMetric[T any] struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(T) float64
}

func gaugeOf[T any](name, help string, value func(T) float64, labels ...string) scrapedMetric[T] {
	return scrapedMetric[T]{desc(name, help, labels...), prometheus.GaugeValue, value}
}

func counterOf[T any](name, help string, value func(T) float64) scrapedMetric[T] {
	return scrapedMetric[T]{desc(name, help), prometheus.CounterValue, value}
}

// scrapedMetrics lists the metrics that share one kind of snapshot.
type scrapedMetrics[T any] []scrapedMetric[T]

func (list scrapedMetrics[T]) describe(to chan<- *prometheus.Desc) {
	for _, metric := range list {
		to <- metric.desc
	}
}

func (list scrapedMetrics[T]) collect(to chan<- prometheus.Metric, snapshot T, labels ...string) {
	for _, metric := range list {
		to <- prometheus.MustNewConstMetric(metric.desc, metric.kind, metric.value(snapshot), labels...)
	}
}

// workerMetrics come from the worker's in-memory state. Every replica exports them.
var workerMetrics = scrapedMetrics[outbox.Health]{
	gaugeOf("running",
		"1 while the worker runs.",
		func(h outbox.Health) float64 { return boolToFloat(h.Running) }),
	gaugeOf("partitions",
		"Number of partitions, out of 64, that this worker holds; 0 on a standby.",
		func(h outbox.Health) float64 { return float64(h.Partitions) }),
	gaugeOf("listener_connected",
		"1 while the LISTEN session is connected.",
		func(h outbox.Health) float64 { return boolToFloat(h.Connected) }),
	gaugeOf("degraded",
		"1 while the worker runs despite a fault. The log and /readyz give the reason.",
		func(h outbox.Health) float64 { return boolToFloat(h.Degraded) }),
	gaugeOf("in_copy",
		"1 while the worker waits, because the database is a copy of production.",
		func(h outbox.Health) float64 { return boolToFloat(h.InCopy) }),
	gaugeOf("clock_offset_seconds",
		"How far the database's clock is ahead of this machine's.",
		func(h outbox.Health) float64 { return h.ClockOffset.Seconds() }),
	gaugeOf("in_flight_events",
		"Number of fetched events whose outcome is not written yet.",
		func(h outbox.Health) float64 { return float64(h.InFlight) }),
	gaugeOf("handling_events",
		"Number of events that handlers are processing.",
		func(h outbox.Health) float64 { return float64(h.Handling) }),
	gaugeOf("unsettled_events",
		"Number of handled events whose outcome is not written yet.",
		func(h outbox.Health) float64 { return float64(h.Unsettled) }),
	counterOf("listener_reconnects_total",
		"Number of times that the LISTEN session has reconnected.",
		func(h outbox.Health) float64 { return float64(h.Reconnects) }),
	counterOf("rescued_events_total",
		"Number of events that the regular fetches missed and the background sweep found. It should stay 0.",
		func(h outbox.Health) float64 { return float64(h.Rescues) }),
	counterOf("not_envelopes_total",
		"Number of events whose payload was not an envelope and was delivered unchanged.",
		func(h outbox.Health) float64 { return float64(h.NotEnvelopes) }),
}

var lastSweep = desc("last_sweep_timestamp_seconds",
	"Unix time at which the background sweep last completed a pass over a subscriber's undelivered events.")

var subscriberAway = desc("subscriber_away",
	"1 while a subscriber's receiver is unavailable, and its events wait.", "subscriber")

var subscriberRateLimit = desc("subscriber_rate_limit",
	"Calls per second to which this worker has slowed a subscriber whose receiver throttles; 0 without such a limit.", "subscriber")

var wakes = desc("wakes_total",
	"Number of times that the worker woke up to fetch events, by cause.", "kind")

func wakesByKind(h outbox.Health) map[string]int64 {
	w := h.Wakes
	return map[string]int64{
		"notification": w.Notifications,
		"call":         w.Calls,
		"gate":         w.Gates,
		"look":         w.Looks,
		"poll":         w.Polls,
		"retry":        w.Retries,
		"redrive":      w.Redrives,
	}
}

// backlogMetrics come from the latest sample of the database. Only the leader among a
// group's replicas takes samples.
var backlogMetrics = scrapedMetrics[sample]{
	gaugeOf("pending_events",
		"Number of the group's undelivered events that have never failed. Capped at 100,001.",
		func(s sample) float64 { return float64(s.Pending) }),
	gaugeOf("oldest_pending_age_seconds",
		"Age of the oldest pending event, measured from occurred_at; 0 if there is none.",
		func(s sample) float64 { return s.OldestPendingAge.Seconds() }),
	gaugeOf("retrying_events",
		"Number of failed events that will be retried. Capped at 100,001.",
		func(s sample) float64 { return float64(s.Retrying) }),
	gaugeOf("due_events",
		"Number of failed events whose retry is due.",
		func(s sample) float64 { return float64(s.Due) }),
	gaugeOf("dead_events",
		"Number of dead letters. An event counts once for each subscriber for which it failed permanently.",
		func(s sample) float64 { return float64(s.Dead) }),
	gaugeOf("expired_waiting_events",
		"Number of events past the retention that wait for a dropped type, a standby or a missing subscriber. Capped at 10,000.",
		func(s sample) float64 { return float64(s.ExpiredWaiting) }),
	gaugeOf("notification_queue_usage_ratio",
		"Fraction of PostgreSQL's notification queue that is in use, from 0 to 1.",
		func(s sample) float64 { return s.NotifyQueue }),
	gaugeOf("sample_timestamp_seconds",
		"Unix time at which the backlog was last counted.",
		func(s sample) float64 { return unixSeconds(s.taken) }),
}

// scheduledMetrics are omitted if the worker's role cannot read the scheduled events.
var scheduledMetrics = scrapedMetrics[admin.Scheduled]{
	gaugeOf("scheduled_events",
		"Number of events scheduled for later, across all groups. Capped at 10,001.",
		func(s admin.Scheduled) float64 { return float64(s.Events.N) }),
	gaugeOf("scheduled_overdue_events",
		"Number of scheduled events that are more than five seconds late, or that the outbox rejects.",
		func(s admin.Scheduled) float64 { return float64(s.Overdue.N) }),
}

// subscriberMetrics describe each subscriber of the leader's group.
var subscriberMetrics = scrapedMetrics[admin.SubscriberBacklog]{
	gaugeOf("subscriber_behind_aggregates",
		"Number of aggregates with events that the subscriber has not received. Capped at 100,001.",
		func(b admin.SubscriberBacklog) float64 { return float64(b.Aggregates) }, "subscriber"),
	gaugeOf("subscriber_oldest_age_seconds",
		"Subscriber lag: age of the oldest event still to be delivered, measured from occurred_at; 0 if there is none.",
		func(b admin.SubscriberBacklog) float64 { return b.OldestAge.Seconds() }, "subscriber"),
	gaugeOf("subscriber_paused",
		"1 while an operator has paused a subscriber.",
		func(b admin.SubscriberBacklog) float64 { return boolToFloat(!b.PausedAt.IsZero()) }, "subscriber"),
	gaugeOf("subscriber_dead_events",
		"Number of the subscriber's dead letters.",
		func(b admin.SubscriberBacklog) float64 { return float64(b.Dead) }, "subscriber"),
	gaugeOf("subscriber_missing",
		"1 while the subscriber is registered but its group runs without it.",
		func(b admin.SubscriberBacklog) float64 { return boolToFloat(b.Missing) }, "subscriber"),
}

var groupInfo = desc("group_info",
	"Always 1. The label is the worker's group, and is empty for the unnamed group.", "group")

// groupMetrics cover every group, not only the leader's own, because a group that is down cannot
// report itself.
var groupMetrics = scrapedMetrics[admin.GroupPresence]{
	gaugeOf("group_partitions",
		"Number of the group's 64 partitions that a worker holds; 0 while the group is down.",
		func(g admin.GroupPresence) float64 { return float64(g.Partitions) }, "group"),
	betweenRuns,
	gaugeOf("group_differing_workers",
		"Number of workers that stand by because their subscribers or settings differ from those of the group's active workers.",
		func(g admin.GroupPresence) float64 { return float64(g.Differing) }, "group"),
}

// betweenRuns also comes from a worker that rests between two drains, for its own group.
var betweenRuns = gaugeOf("group_between_runs",
	"1 while the group has no worker, and its next run with --once or Drain is not overdue.",
	func(g admin.GroupPresence) float64 { return boolToFloat(g.BetweenRuns) }, "group")

// Describe implements [prometheus.Collector].
func (m *Metrics) Describe(to chan<- *prometheus.Desc) {
	for _, c := range m.collectors {
		c.Describe(to)
	}
	workerMetrics.describe(to)
	backlogMetrics.describe(to)
	subscriberMetrics.describe(to)
	groupMetrics.describe(to)
	scheduledMetrics.describe(to)
	to <- groupInfo
	to <- lastSweep
	to <- wakes
	to <- subscriberAway
	to <- subscriberRateLimit
}

// Collect implements [prometheus.Collector]. It does not query the database.
func (m *Metrics) Collect(to chan<- prometheus.Metric) {
	for _, c := range m.collectors {
		c.Collect(to)
	}

	var h outbox.Health
	var interval time.Duration
	if w := m.worker.Load(); w != nil {
		h = w.Health()
		interval = w.SampleInterval()
	}
	workerMetrics.collect(to, h)
	to <- prometheus.MustNewConstMetric(groupInfo, prometheus.GaugeValue, 1, m.group())
	if !h.LastSweep.IsZero() {
		to <- prometheus.MustNewConstMetric(lastSweep, prometheus.GaugeValue, unixSeconds(h.LastSweep))
	}
	for kind, n := range wakesByKind(h) {
		to <- prometheus.MustNewConstMetric(wakes, prometheus.CounterValue, float64(n), kind)
	}
	for _, r := range h.Receivers {
		subscriber := groups.Stored(m.group(), r.Subscriber)
		to <- prometheus.MustNewConstMetric(subscriberAway, prometheus.GaugeValue, boolToFloat(!r.AwaySince.IsZero()), subscriber)
		to <- prometheus.MustNewConstMetric(subscriberRateLimit, prometheus.GaugeValue, r.Rate, subscriber)
	}

	if h.Partitions == 0 && time.Now().Before(h.NextRunBy) {
		to <- prometheus.MustNewConstMetric(betweenRuns.desc, betweenRuns.kind, 1, m.group())
		return
	}

	// The remaining metrics need a recent sample, which only the leader has.
	s := m.sample.Load()
	if s == nil || !h.Keeper || time.Since(s.taken) > maxSampleAge(interval) {
		return
	}
	backlogMetrics.collect(to, *s)
	if s.Scheduled.Readable {
		scheduledMetrics.collect(to, s.Scheduled)
	}
	for _, workers := range s.Groups {
		groupMetrics.collect(to, workers, workers.Name)
	}
	for _, b := range s.Subscribers {
		subscriberMetrics.collect(to, b, b.Subscriber)
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func unixSeconds(t time.Time) float64 { return float64(t.UnixNano()) / 1e9 }
