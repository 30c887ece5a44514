// Package metrics shows Prometheus what a worker does.
//
//	m := metrics.New()
//	prometheus.MustRegister(m)
//	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Observer: m.Observer()})
//
// The owner counts the events in the database every 15 seconds; a scrape does not ask the database.
// So only the owner has metrics of the database. No label contains an aggregate. Durations are
// histograms of both kinds, native and classic.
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

// maxTypes is how many event types have a label of their own. The others share "other", because a
// publisher that invents types must not fill the memory.
const maxTypes = 500

// maxTypeLength is the longest event type, in bytes, with a label of its own.
const maxTypeLength = 200

// otherType is the label of all other event types.
const otherType = "other"

// stale is the age at which the last sample is left out: four samples are missing, and at least a
// minute has passed.
func stale(interval time.Duration) time.Duration { return max(4*interval, time.Minute) }

// Metrics is a [prometheus.Collector] for one worker. Make one with [New].
type Metrics struct {
	worker atomic.Pointer[outbox.Worker]
	sample atomic.Pointer[sample]
	series sync.Map // label → *series
	types  atomic.Int64

	deliveries     *prometheus.CounterVec
	handler, age   *prometheus.HistogramVec
	settled        *prometheus.CounterVec
	settleBatch    prometheus.Histogram
	settle, fetch  prometheus.Histogram
	settleFailures prometheus.Counter
	sampleFailures prometheus.Counter
	pushed         []prometheus.Collector // all of these
}

// sample is the backlog that the owner counted last.
type sample struct {
	admin.Backlog
	taken time.Time // by this process's clock
}

// label names the series of one subscriber and event type.
type label struct{ eventType, subscriber string }

// series are the metrics of one label. They are looked up once, because every handler call uses
// them.
type series struct {
	results      map[outbox.Result]prometheus.Counter
	handler, age prometheus.Observer
}

const namespace = "outbox"

// seconds are the classic buckets of durations: 0.1 ms to ten minutes.
var seconds = prometheus.ExponentialBuckets(0.0001, 2.5, 18)

// New returns the metrics of one worker. Set outbox.Config.Observer to [Metrics.Observer].
func New() *Metrics {
	m := &Metrics{}
	histogram := func(name, help string, buckets []float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{
			Namespace: namespace, Name: name, Help: help, Buckets: buckets,
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}
	}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: namespace, Name: name, Help: help})
	}
	labels := []string{"event_type", "subscriber"}
	m.deliveries = prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: namespace, Name: "deliveries_total",
		Help: "Calls of handlers, by result: delivered, failed, permanent, interrupted, no_handler.",
	}, append(labels, "result"))
	m.handler = prometheus.NewHistogramVec(histogram("handler_duration_seconds", "How long a call of a handler took.", seconds), labels)
	m.age = prometheus.NewHistogramVec(histogram("event_age_at_delivery_seconds",
		"The age of an event when its handler was called, counted from occurred_at, by the database's clock.", seconds), labels)
	m.settled = prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: namespace, Name: "settled_events_total", Help: "Events whose outcome was written, by outcome: published, retry, dead.",
	}, []string{"outcome"})
	m.settleBatch = prometheus.NewHistogram(histogram("settle_batch_events", "How many outcomes one write had.", prometheus.ExponentialBuckets(1, 4, 8)))
	m.settle = prometheus.NewHistogram(histogram("settle_duration_seconds", "How long one write of outcomes took.", seconds))
	m.fetch = prometheus.NewHistogram(histogram("fetch_duration_seconds", "How long one fetch of new events took.", seconds))
	m.settleFailures = counter("settle_failures_total", "Writes of outcomes that failed, and were tried again.")
	m.sampleFailures = counter("sample_failures_total", "Counts of the backlog that failed.")
	m.pushed = []prometheus.Collector{m.deliveries, m.handler, m.age, m.settled, m.settleBatch, m.settle, m.fetch, m.settleFailures, m.sampleFailures}
	for _, outcome := range []string{"published", "retry", "dead"} {
		m.settled.WithLabelValues(outcome) // 0, and not nothing, from the start
	}
	return m
}

// Observer returns the value for outbox.Config.Observer.
func (m *Metrics) Observer() outbox.Observer {
	return outbox.Observer{
		Attached: func(w *outbox.Worker) { m.worker.Store(w) },
		Called:   m.called,
		Fetched:  func(_ int, took time.Duration) { m.fetch.Observe(took.Seconds()) },
		Settled:  m.wrote,
		Sampled:  m.sampled,
	}
}

func (m *Metrics) called(c outbox.Call) {
	s := m.of(label{c.Event.Type, c.Subscriber})
	s.results[c.Result].Inc()
	if c.Result == outbox.ResultNoHandler {
		return
	}
	s.handler.Observe(c.Took.Seconds())
	now := time.Now().Add(-c.Took)
	if w := m.worker.Load(); w != nil {
		now = now.Add(w.ClockOffset())
	}
	s.age.Observe(max(0, now.Sub(c.Event.OccurredAt)).Seconds())
}

func (m *Metrics) group() string {
	if w := m.worker.Load(); w != nil {
		return w.Group()
	}
	return ""
}

// of returns the series of a label.
func (m *Metrics) of(l label) *series {
	if s, ok := m.series.Load(l); ok {
		return s.(*series)
	}
	shown := l
	if !m.shows(l) {
		shown.eventType = otherType
		if s, ok := m.series.Load(shown); ok {
			return s.(*series)
		}
	}
	subscriber := groups.Stored(m.group(), l.subscriber) // as commands name it
	made := &series{
		results: make(map[outbox.Result]prometheus.Counter),
		handler: m.handler.WithLabelValues(shown.eventType, subscriber),
		age:     m.age.WithLabelValues(shown.eventType, subscriber),
	}
	for _, r := range []outbox.Result{
		outbox.ResultDelivered, outbox.ResultFailed, outbox.ResultPermanent, outbox.ResultInterrupted, outbox.ResultNoHandler,
	} {
		made.results[r] = m.deliveries.WithLabelValues(shown.eventType, subscriber, string(r))
	}
	s, loaded := m.series.LoadOrStore(shown, made)
	if loaded && shown == l { // another call was faster
		m.types.Add(-1)
	}
	return s.(*series)
}

// shows reports whether a new event type gets a label of its own, and counts it.
func (m *Metrics) shows(l label) bool {
	if len(l.eventType) > maxTypeLength {
		return false
	}
	if m.types.Add(1) > maxTypes {
		m.types.Add(-1)
		return false
	}
	return true
}

func (m *Metrics) wrote(b outbox.SettledBatch) {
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

func (m *Metrics) sampled(b admin.Backlog, err error) {
	if err != nil {
		m.sampleFailures.Inc()
		return
	}
	m.sample.Store(&sample{Backlog: b, taken: time.Now()})
}
