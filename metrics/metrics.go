// Package metrics exports a worker's metrics to Prometheus.
//
//	m := metrics.New()
//	prometheus.MustRegister(m)
//	worker, err := outbox.NewWorker(outbox.Config{
//		Pool: pool, Group: "billing", Observer: m.Observer(),
//	})
//
// If a process has several workers, give each its own Metrics, and register it through
// [prometheus.WrapRegistererWith] with its own value of the label "shard".
//
// A scrape never queries the database. Instead the leader among a group's replicas counts the
// backlog, by default every 15 seconds. Only the leader exports the backlog metrics.
//
// No label contains an aggregate's id or key. Durations are exported as both native and classic
// histograms.
package metrics

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/groups"
)

// maxTypes limits label cardinality, so that a publisher that invents event types cannot exhaust
// the memory. It counts pairs of event type and subscriber. Further pairs use [otherType].
const maxTypes = 500

// maxTypeLength is the length, in bytes, of the longest event type that is used as a label value.
const maxTypeLength = 200

// otherType is the event_type label of the event types that exceed these limits.
const otherType = "other"

// maxSampleAge returns the age at which a sample is too stale to export: four sample intervals, but
// at least a minute.
func maxSampleAge(interval time.Duration) time.Duration { return max(4*interval, time.Minute) }

// Metrics is a [prometheus.Collector] for one worker. Create one with [New].
type Metrics struct {
	worker atomic.Pointer[outbox.Worker]
	sample atomic.Pointer[sample]
	series sync.Map     // seriesKey → *series
	types  atomic.Int64 // the number of series that count against maxTypes

	deliveries     *prometheus.CounterVec
	handler, age   *prometheus.HistogramVec
	settled        *prometheus.CounterVec
	settleBatch    prometheus.Histogram
	settle, fetch  prometheus.Histogram
	settleFailures prometheus.Counter
	sampleFailures prometheus.Counter
	collectors     []prometheus.Collector // the counters and histograms above
}

// sample is the result of one count of the backlog.
type sample struct {
	admin.Backlog
	taken time.Time // by this process's clock
}

// seriesKey identifies the series of one event type and subscriber.
type seriesKey struct{ eventType, subscriber string }

// series caches the metrics of one seriesKey, which saves label lookups in every handler call.
type series struct {
	results      map[outbox.Result]prometheus.Counter
	handler, age prometheus.Observer
}

const namespace = "outbox"

// durationBuckets are the classic histogram buckets, in seconds: 0.1 ms to about ten minutes.
var durationBuckets = prometheus.ExponentialBuckets(0.0001, 2.5, 18)

// New returns the metrics of one worker. Set outbox.Config.Observer to [Metrics.Observer].
func New() *Metrics {
	m := &Metrics{}
	histogram := func(name, help string, buckets []float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{
			Namespace: namespace,
			Name:      name,
			Help:      help,
			Buckets:   buckets,

			NativeHistogramBucketFactor:     1.1,
			NativeHistogramMaxBucketNumber:  100,
			NativeHistogramMinResetDuration: time.Hour,
		}
	}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help})
	}

	labels := []string{"event_type", "subscriber"}
	m.deliveries = prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: namespace,
		Name:      "deliveries_total",
		Help:      "Number of handler calls, by result: delivered, failed, permanent, interrupted, no_handler.",
	}, append(labels, "result"))
	m.handler = prometheus.NewHistogramVec(histogram("handler_duration_seconds",
		"Duration of handler calls.", durationBuckets), labels)
	m.age = prometheus.NewHistogramVec(histogram("event_age_at_delivery_seconds",
		"Time from an event's occurred_at to the start of its handler, by the database's clock.", durationBuckets), labels)
	m.settled = prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: namespace,
		Name:      "settled_events_total",
		Help:      "Number of events whose outcome was written, by outcome: published, retry, dead.",
	}, []string{"outcome"})
	m.settleBatch = prometheus.NewHistogram(histogram("settle_batch_events",
		"Number of outcomes in each database write.", prometheus.ExponentialBuckets(1, 4, 8)))
	m.settle = prometheus.NewHistogram(histogram("settle_duration_seconds",
		"Duration of each write of outcomes to the database.", durationBuckets))
	m.fetch = prometheus.NewHistogram(histogram("fetch_duration_seconds",
		"Duration of each fetch of new events.", durationBuckets))
	m.settleFailures = counter("settle_failures_total", "Number of outcome writes that failed and were retried.")
	m.sampleFailures = counter("sample_failures_total", "Number of failed attempts to count the backlog.")

	m.collectors = []prometheus.Collector{
		m.deliveries, m.handler, m.age, m.settled, m.settleBatch,
		m.settle, m.fetch, m.settleFailures, m.sampleFailures,
	}
	for _, outcome := range []string{"published", "retry", "dead"} {
		m.settled.WithLabelValues(outcome) // Export each series as 0 from the start.
	}
	return m
}

// Observer returns the value for outbox.Config.Observer.
func (m *Metrics) Observer() outbox.Observer {
	return outbox.Observer{
		Attached: func(w *outbox.Worker) { m.worker.Store(w) },
		Called:   m.observeCall,
		Fetched:  func(_ int, took time.Duration) { m.fetch.Observe(took.Seconds()) },
		Settled:  m.observeSettled,
		Sampled:  m.observeSample,
	}
}

func (m *Metrics) observeCall(c outbox.Call) {
	s := m.seriesFor(seriesKey{c.Event.Type, c.Subscriber})
	s.results[c.Result].Inc()
	if c.Result == outbox.ResultNoHandler {
		return
	}
	s.handler.Observe(c.Took.Seconds())
	calledAt := time.Now().Add(-c.Took)
	if w := m.worker.Load(); w != nil {
		calledAt = calledAt.Add(w.ClockOffset())
	}
	s.age.Observe(max(0, calledAt.Sub(c.Event.OccurredAt)).Seconds())
}

func (m *Metrics) group() string {
	if w := m.worker.Load(); w != nil {
		return w.Group()
	}
	return ""
}

// seriesFor returns the series for key, and creates it on first use.
func (m *Metrics) seriesFor(key seriesKey) *series {
	if s, ok := m.series.Load(key); ok {
		return s.(*series)
	}
	exported := key
	if !m.reserveLabel(key) {
		exported.eventType = otherType
		if s, ok := m.series.Load(exported); ok {
			return s.(*series)
		}
	}

	subscriber := groups.Stored(m.group(), key.subscriber) // GROUP/NAME, as in the CLI
	created := &series{
		results: make(map[outbox.Result]prometheus.Counter),
		handler: m.handler.WithLabelValues(exported.eventType, subscriber),
		age:     m.age.WithLabelValues(exported.eventType, subscriber),
	}
	for _, r := range []outbox.Result{
		outbox.ResultDelivered, outbox.ResultFailed, outbox.ResultPermanent, outbox.ResultInterrupted, outbox.ResultNoHandler,
	} {
		created.results[r] = m.deliveries.WithLabelValues(exported.eventType, subscriber, string(r))
	}
	s, loaded := m.series.LoadOrStore(exported, created)
	// A concurrent call created the series first. Undo the reservation.
	if loaded && exported == key {
		m.types.Add(-1)
	}
	return s.(*series)
}

// reserveLabel reports whether a new key may use its event type as a label value. If so, the key is
// counted against maxTypes.
func (m *Metrics) reserveLabel(key seriesKey) bool {
	if len(key.eventType) > maxTypeLength {
		return false
	}
	count := m.types.Add(1)
	if count > maxTypes {
		m.types.Add(-1)
		return false
	}
	return true
}

func (m *Metrics) observeSettled(b outbox.SettledBatch) {
	m.settle.Observe(b.Took.Seconds())
	if b.Err != nil {
		m.settleFailures.Inc()
		return
	}
	m.settleBatch.Observe(float64(b.Published + b.Retried + b.Dead))
	m.settled.WithLabelValues("published").Add(float64(b.Published))
	m.settled.WithLabelValues("retry").Add(float64(b.Retried))
	m.settled.WithLabelValues("dead").Add(float64(b.Dead))
}

func (m *Metrics) observeSample(b admin.Backlog, err error) {
	if err != nil {
		m.sampleFailures.Inc()
		return
	}
	m.sample.Store(&sample{Backlog: b, taken: time.Now()})
}
