package metrics_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/metrics"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// scrape returns the value of each series, keyed by name{label="value",…}. For a histogram, the
// value is its count.
func scrape(t *testing.T, m *metrics.Metrics) map[string]float64 {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[string]float64)
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			var labels []string
			for _, l := range metric.GetLabel() {
				labels = append(labels, fmt.Sprintf("%s=%q", l.GetName(), l.GetValue()))
			}
			name := family.GetName()
			if len(labels) > 0 {
				name += "{" + strings.Join(labels, ",") + "}"
			}
			values[name] = value(family.GetType(), metric)
		}
	}
	return values
}

func value(kind dto.MetricType, m *dto.Metric) float64 {
	switch kind {
	case dto.MetricType_COUNTER:
		return m.GetCounter().GetValue()
	case dto.MetricType_GAUGE:
		return m.GetGauge().GetValue()
	default:
		return float64(m.GetHistogram().GetSampleCount())
	}
}

// start runs a worker with metrics until the test ends.
func start(t *testing.T, db *pgtest.DB, handle outbox.HandlerFunc, more ...func(*outbox.Worker) error) *metrics.Metrics {
	t.Helper()
	return startAt(t, db.URL, 10*time.Millisecond, handle, more...)
}

func startAt(t *testing.T, address string, sampled time.Duration, handle outbox.HandlerFunc, more ...func(*outbox.Worker) error) *metrics.Metrics {
	t.Helper()
	m := metrics.New()
	observer := m.Observer()
	observer.SampleInterval = sampled
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: address, Observer: observer})
	if err != nil {
		t.Fatal(err)
	}
	w.Subscribe("Placed", "shipping", handle)
	for _, add := range more {
		if err := add(w); err != nil {
			t.Fatal(err)
		}
	}
	pgtest.Run(t, w)
	return m
}

func publish(t *testing.T, db *pgtest.DB, eventType string) {
	t.Helper()
	_, err := outbox.PublishWithoutTransaction(t.Context(), db.Pool, outbox.Message{AggregateType: "order", AggregateID: uuid.New(), EventType: eventType})
	if err != nil {
		t.Fatal(err)
	}
}

// eventually waits until a scrape returns the wanted values.
func eventually(t *testing.T, m *metrics.Metrics, want map[string]float64) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		got := scrape(t, m)
		for name, n := range want {
			if there, ok := got[name]; !ok || there != n {
				return fmt.Errorf("%s is %v (%t), want %v", name, there, ok, n)
			}
		}
		return nil
	})
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	m := start(t, db, func(_ context.Context, e *outbox.Event) error {
		switch e.ID % 4 {
		case 0:
			return outbox.Permanent(errors.New("never"))
		case 1:
			return errors.New("later")
		}
		return nil
	})
	for i := range 8 {
		// A second Permanent error makes a dead letter only if an event has succeeded since the
		// first.
		switch i {
		case 4:
			eventually(t, m, map[string]float64{`outbox_settled_events_total{outcome="dead"}`: 1})
		case 7:
			eventually(t, m, map[string]float64{`outbox_settled_events_total{outcome="published"}`: 4})
		}
		publish(t, db, "Placed")
	}
	publish(t, db, "Unknown")
	eventually(t, m, map[string]float64{
		`outbox_deliveries_total{event_type="Placed",result="delivered",subscriber="shipping"}`: 4,
		`outbox_deliveries_total{event_type="Placed",result="failed",subscriber="shipping"}`:    2,
		`outbox_deliveries_total{event_type="Placed",result="permanent",subscriber="shipping"}`: 2,
		`outbox_deliveries_total{event_type="Unknown",result="no_handler",subscriber=""}`:       1,
		`outbox_handler_duration_seconds{event_type="Placed",subscriber="shipping"}`:            8,
		`outbox_event_age_at_delivery_seconds{event_type="Placed",subscriber="shipping"}`:       8,
		// The event without a subscriber is a dead letter, and is not published.
		`outbox_settled_events_total{outcome="published"}`: 4,
		`outbox_settled_events_total{outcome="retry"}`:     2,
		`outbox_settled_events_total{outcome="dead"}`:      3,
		"outbox_pending_events":                            0,
		"outbox_retrying_events":                           2,
		"outbox_due_events":                                0,
		"outbox_dead_events":                               3,
		`outbox_subscriber_dead_events{subscriber=""}`:     1, // nobody subscribes
		"outbox_oldest_pending_age_seconds":                0,
		"outbox_running":                                   1,
		"outbox_partitions":                                64,
		"outbox_listener_connected":                        1,
		"outbox_degraded":                                  0,
		"outbox_rescued_events_total":                      0,
		"outbox_settle_failures_total":                     0,
		"outbox_sample_failures_total":                     0,
		"outbox_unsettled_events":                          0,
	})
	got := scrape(t, m)
	for _, name := range []string{
		"outbox_settle_batch_events", "outbox_settle_duration_seconds", "outbox_fetch_duration_seconds", "outbox_sample_timestamp_seconds",
	} {
		if got[name] == 0 {
			t.Errorf("%s is 0", name)
		}
	}
	wakes := 0.0
	for name, n := range got {
		if strings.HasPrefix(name, "outbox_wakes_total{") {
			wakes += n
		}
	}
	if wakes == 0 { // The kind of wake-up depends on timing.
		t.Error("nothing has woken it")
	}
	if problems, err := testutil.CollectAndLint(m); err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
}

// TestDocumented checks that the documented metrics and the exported metrics are the same.
func TestDocumented(t *testing.T) {
	t.Parallel()
	described := make(chan *prometheus.Desc, 100)
	metrics.New().Describe(described)
	close(described)
	names := map[string]bool{"outbox_build_info": true} // exported by cmd/outbox
	for d := range described {
		names[regexp.MustCompile(`fqName: "([^"]+)"`).FindStringSubmatch(d.String())[1]] = true
	}
	if len(names) < 20 {
		t.Fatalf("only %d names", len(names))
	}
	for _, file := range []string{"../docs/metrics.md", "../docs/operations.md"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		found := regexp.MustCompile(`[`+"`"+`(](outbox_[a-z_]+)[`+"`"+`{)\[]`).FindAllStringSubmatch(string(text), -1)
		if len(found) == 0 {
			t.Errorf("%s speaks of none", file)
		}
		for _, match := range found {
			if !names[strings.TrimSuffix(match[1], "_count")] { // a histogram's series
				t.Errorf("%s speaks of %s, which does not exist", file, match[1])
			}
		}
	}
	list, err := os.ReadFile("../docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range names {
		if !strings.Contains(string(list), "`"+name+"`") {
			t.Errorf("docs/metrics.md leaves out %s", name)
		}
	}
}

// TestReplicas runs two workers. Each holds half of the partitions, and only one exports the
// backlog metrics.
func TestReplicas(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	nothing := func(context.Context, *outbox.Event) error { return nil }
	workers := []*metrics.Metrics{start(t, db, nothing), start(t, db, nothing)}
	pgtest.Eventually(t, func() error {
		told := 0
		all := []map[string]float64{scrape(t, workers[0]), scrape(t, workers[1])}
		for _, got := range all {
			if _, there := got["outbox_pending_events"]; there {
				told++
			}
			if got["outbox_partitions"] != 32 || got["outbox_last_sweep_timestamp_seconds"] == 0 {
				return fmt.Errorf("%v", all)
			}
		}
		if told != 1 {
			return fmt.Errorf("%d of them tell of the database: %v", told, all)
		}
		return nil
	})
}

// If one of two subscribers fails, the other still receives the event and shows no lag.
func TestSubscribers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	m := start(t, db, func(context.Context, *outbox.Event) error { return nil }, func(w *outbox.Worker) error {
		return w.Subscribe("Placed", "billing", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return errors.New("down") }))
	})
	publish(t, db, "Placed")
	eventually(t, m, map[string]float64{
		`outbox_subscriber_behind_aggregates{subscriber="billing"}`: 1, `outbox_subscriber_dead_events{subscriber="billing"}`: 0, "outbox_pending_events": 0,
	})
	got := scrape(t, m)
	if got[`outbox_subscriber_oldest_age_seconds{subscriber="billing"}`] <= 0 {
		t.Errorf("no age: %v", got)
	}
	// A failure is written at once, and a success with the next batch.
	pgtest.Eventually(t, func() error {
		got := scrape(t, m)
		if _, there := got[`outbox_subscriber_behind_aggregates{subscriber="shipping"}`]; there {
			return fmt.Errorf("shipping is behind: %v", got)
		}
		return nil
	})
}

// TestTypes checks the limit on label cardinality when a publisher invents event types.
func TestTypes(t *testing.T) {
	t.Parallel()
	m := metrics.New()
	called := m.Observer().Called
	for i := range 2000 {
		for range 2 {
			called(outbox.Call{Event: &outbox.Event{Type: fmt.Sprint("type-", i), OccurredAt: time.Now()}, Subscriber: "s", Result: outbox.ResultDelivered})
		}
	}
	long := strings.Repeat("x", 100_000)
	called(outbox.Call{Event: &outbox.Event{Type: long, OccurredAt: time.Now()}, Subscriber: "s", Result: outbox.ResultDelivered})
	fresh := metrics.New()
	fresh.Observer().Called(outbox.Call{Event: &outbox.Event{Type: long, OccurredAt: time.Now()}, Subscriber: "s", Result: outbox.ResultDelivered})
	if n := scrape(t, fresh)[`outbox_deliveries_total{event_type="other",result="delivered",subscriber="s"}`]; n != 1 {
		t.Errorf("a type of 100,000 characters: %v", n)
	}
	got := scrape(t, m)
	const series = `outbox_handler_duration_seconds{`
	n := 0
	for name := range got {
		if strings.HasPrefix(name, series) {
			n++
		}
	}
	if n > 501 || got[`outbox_deliveries_total{event_type="other",result="delivered",subscriber="s"}`] != 3001 {
		t.Errorf("%d series; %v of other types", n, got[`outbox_deliveries_total{event_type="other",result="delivered",subscriber="s"}`])
	}
}

// TestAge checks that an event's age is measured by the database's clock.
func TestAge(t *testing.T) {
	t.Parallel()
	const events = 20
	for _, tt := range []struct {
		name    string
		address func(*testing.T, *pgtest.DB) string
		atLeast float64 // seconds, of all of them
	}{
		{"events that are delivered at once have one", func(_ *testing.T, db *pgtest.DB) string { return db.URL }, 1e-6},
		{"this machine's clock is an hour slow", func(t *testing.T, db *pgtest.DB) string { return db.ClockAhead(t, "1 hour") }, events * 3600},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			m := startAt(t, tt.address(t, db), time.Hour, func(context.Context, *outbox.Event) error { return nil })
			eventually(t, m, map[string]float64{"outbox_pending_events": 0})
			// Simulate a backlog count that took a minute.
			m.Observer().Sampled(admin.Backlog{At: time.Now().Add(-time.Minute)}, nil)
			for range events {
				publish(t, db, "Placed")
			}
			const name = "outbox_event_age_at_delivery_seconds"
			eventually(t, m, map[string]float64{name + `{event_type="Placed",subscriber="shipping"}`: events})
			registry := prometheus.NewRegistry()
			registry.MustRegister(m)
			families, err := registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			i := slices.IndexFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == name })
			h := families[i].GetMetric()[0].GetHistogram()
			if sum := h.GetSampleSum(); sum < tt.atLeast || sum > tt.atLeast+events*60 {
				t.Errorf("the ages add up to %v s, want %v or little more", sum, tt.atLeast)
			}
			if h.GetSchema() == 0 && len(h.GetPositiveSpan()) == 0 || len(h.GetBucket()) == 0 {
				t.Errorf("not a histogram of both kinds: %v", h)
			}
		})
	}
}

func BenchmarkCalled(b *testing.B) {
	called := metrics.New().Observer().Called
	c := outbox.Call{Event: &outbox.Event{Type: "Placed", OccurredAt: time.Now()}, Subscriber: "s", Result: outbox.ResultDelivered, Took: time.Millisecond}
	b.ReportAllocs()
	for b.Loop() {
		called(c)
	}
}

// A worker counts its own group's events, and reports the workers of all groups.
func TestGroups(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	if _, err := db.Pool.Exec(t.Context(), `INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('search/index', 'search', '-infinity')`); err != nil {
		t.Fatal(err)
	}
	publish(t, db, "Paid")
	m := metrics.New()
	observer := m.Observer()
	observer.SampleInterval = 50 * time.Millisecond
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "mail", Observer: observer})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Subscribe("Paid", "receipts", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil })); err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, w)
	eventually(t, m, map[string]float64{
		`outbox_group_info{group="mail"}`: 1, `outbox_group_partitions{group="mail"}`: 64, `outbox_group_partitions{group="search"}`: 0, `outbox_group_between_runs{group="search"}`: 0,
		`outbox_deliveries_total{event_type="Paid",result="delivered",subscriber="mail/receipts"}`: 1,
		`outbox_subscriber_away{subscriber="mail/receipts"}`:                                       0, "outbox_pending_events": 0,
	})
}

func TestScheduled(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `ALTER TABLE events.outbox ADD CHECK (false);
		SELECT events.schedule('refused', now(), 'order', 1, 'Placed'), events.schedule('waits', now() + '1 day', 'order', 1, 'Placed')`)
	m := start(t, db, func(context.Context, *outbox.Event) error { return nil })
	eventually(t, m, map[string]float64{"outbox_scheduled_events": 2, "outbox_scheduled_overdue_events": 1})
}
