package check

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/template"
	"github.com/prometheus/prometheus/util/annotations"
)

// query evaluates expr with Prometheus's engine. Times are offsets from the Unix epoch.
func query(t *testing.T, series *samples, expr string, at time.Duration) promql.Vector {
	t.Helper()
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: promQL})
	defer engine.Close()
	q, err := engine.NewInstantQuery(t.Context(), series, nil, expr, time.Unix(0, 0).Add(at))
	if err != nil {
		t.Fatalf("%s: %v", expr, err)
	}
	defer q.Close()
	vector, err := q.Exec(t.Context()).Vector()
	if err != nil {
		t.Fatalf("%s: %v", expr, err)
	}
	return vector
}

// alert is a period in which an alert was pending or firing without a break.
type alert struct {
	first, last time.Duration
	fires       bool
	// labels and annotations are those of the last evaluation.
	labels, annotations map[string]string
}

// evaluate evaluates rule at each interval up to until. It stands in for Prometheus's rules
// package, which would raise the compile time from three CPU minutes to five.
func evaluate(t *testing.T, rule rulefmt.Rule, series *samples, until, interval time.Duration) (alerts []*alert) {
	t.Helper()
	latest := make(map[string]*alert)
	for at := time.Duration(0); at <= until; at += interval {
		for _, s := range query(t, series, rule.Expr, at) {
			key := s.Metric.String()
			a := latest[key]
			if a == nil || a.last < at-interval {
				a = &alert{first: at}
				latest[key] = a
				alerts = append(alerts, a)
			}
			a.last = at
			a.fires = at-a.first >= time.Duration(rule.For)
			a.labels = s.Metric.Map()
			delete(a.labels, model.MetricNameLabel)
			a.annotations = expand(t, rule.Annotations, a.labels, s)
			maps.Copy(a.labels, expand(t, rule.Labels, a.labels, s))
		}
	}
	return alerts
}

// expand executes the templates of a rule's labels or annotations. A missing label is an error.
func expand(t *testing.T, texts, found map[string]string, s promql.Sample) map[string]string {
	t.Helper()
	const head = "{{$labels := .Labels}}{{$value := .Value}}"
	data := template.AlertTemplateData(found, nil, "", s)
	expanded := make(map[string]string)
	for name, text := range texts {
		e := template.NewTemplateExpander(t.Context(), head+text, name, data, model.Time(s.T), nil, nil, []string{"missingkey=error"})
		var err error
		expanded[name], err = e.Expand()
		if err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
	return expanded
}

// samples is a [storage.Queryable] of a few series.
type samples []promql.Series

// load adds a series in the notation of unit tests: a{b="c"} 0+1x10 _ stale.
func (s *samples) load(t *testing.T, line string, interval time.Duration) {
	t.Helper()
	metric, values, err := promQL.ParseSeriesDesc(line)
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	series := promql.Series{Metric: metric}
	for i, v := range values {
		if !v.Omitted {
			series.Floats = append(series.Floats, promql.FPoint{T: int64(i) * interval.Milliseconds(), F: v.Value})
		}
	}
	*s = append(*s, series)
}

func (s *samples) Querier(mint, maxt int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
		set := &seriesSet{}
		for _, series := range *s {
			if slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(series.Metric.Get(m.Name)) }) {
				continue
			}
			part := promql.Series{Metric: series.Metric}
			for _, p := range series.Floats {
				if p.T >= mint && p.T <= maxt {
					part.Floats = append(part.Floats, p)
				}
			}
			set.series = append(set.series, part)
		}
		slices.SortFunc(set.series, func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) })
		return set
	}}, nil
}

// seriesSet is a [storage.SeriesSet] over a slice.
type seriesSet struct {
	series []promql.Series
	next   int
}

func (s *seriesSet) Next() bool                        { s.next++; return s.next <= len(s.series) }
func (s *seriesSet) At() storage.Series                { return promql.NewStorageSeries(s.series[s.next-1]) }
func (s *seriesSet) Err() error                        { return nil }
func (s *seriesSet) Warnings() annotations.Annotations { return nil }
