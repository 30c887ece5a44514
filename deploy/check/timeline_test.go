package check

import (
	"bufio"
	"fmt"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// target is an address that Prometheus would scrape.
type target struct{ job, instance, url string }

// snapshot has the values of all targets at one moment, by series. A timestamp is relative to that
// moment.
type snapshot map[string]float64

var scraper = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// scrape adds a target's series, including up, to the snapshot. It leaves out histogram buckets.
func (s snapshot) scrape(t *testing.T, from target) {
	t.Helper()
	set := func(series string, v float64) {
		metric, err := promQL.ParseMetric(series)
		expect.NoError(t, err)
		s[labels.NewBuilder(metric).Set("job", from.job).Set("instance", from.instance).Labels().String()] = v
	}
	response, err := scraper.Get(from.url + "/metrics")
	if err != nil {
		set("up", 0)
		return
	}
	defer response.Body.Close()
	expect.MustEqual(t, "the status of /metrics", response.StatusCode, http.StatusOK)
	set("up", 1)
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		line := lines.Text()
		if !strings.HasPrefix(line, "outbox_") || strings.Contains(line, "_bucket{") {
			continue
		}
		space := strings.LastIndex(line, " ")
		v, err := strconv.ParseFloat(line[space+1:], 64)
		expect.NoError(t, err)
		if isTimestamp(line) {
			v -= float64(time.Now().Unix())
		}
		set(line[:space], v)
	}
	expect.NoError(t, lines.Err())
}

func isTimestamp(series string) bool { return strings.Contains(series, "_timestamp_seconds") }

const (
	// step is the simulated interval of scrapes and evaluations.
	step = 30 * time.Second
	// phase is how long a state lasts: enough for the slowest alert about lag.
	phase = 40 * time.Minute
)

// timeline stretches a few seconds of real scrapes to the minutes for which alerts wait.
type timeline struct {
	series samples
	index  map[string]int // into series
	last   snapshot
	next   time.Duration
}

// now returns the time of the last scrape.
func (l *timeline) now() time.Duration { return l.next - step }

// repeat appends the snapshots over and over, for the given time. A value that flickers keeps
// flickering, and counters keep their pace. If waiting is true, events that wait keep ageing.
func (l *timeline) repeat(t *testing.T, recorded []snapshot, length time.Duration, waiting bool) {
	t.Helper()
	first := recorded[0]
	last := recorded[len(recorded)-1]
	for i := range int(length / step) {
		laps := float64(i / len(recorded))
		values := make(snapshot)
		for series, v := range recorded[i%len(recorded)] {
			switch {
			case isTimestamp(series):
				v += l.next.Seconds()
			case strings.Contains(series, `_total"`):
				v += laps * max(0, last[series]-first[series])
			case strings.Contains(series, `_age_seconds"`) && v > 0 && waiting:
				v = 1 + float64(i)*step.Seconds()
			}
			values[series] = v
		}
		l.add(t, values)
	}
}

// add appends one scrape. As in Prometheus, a series that it lacks becomes stale at once.
func (l *timeline) add(t *testing.T, values snapshot) {
	t.Helper()
	if l.index == nil {
		l.index = make(map[string]int)
	}
	point := func(series string, v float64) {
		if _, known := l.index[series]; !known {
			metric, err := promQL.ParseMetric(series)
			expect.NoError(t, err)
			l.index[series] = len(l.series)
			l.series = append(l.series, promql.Series{Metric: metric})
		}
		s := &l.series[l.index[series]]
		s.Floats = append(s.Floats, promql.FPoint{T: l.next.Milliseconds(), F: v})
	}
	for series, v := range values {
		point(series, v)
	}
	for series := range l.last {
		if _, present := values[series]; !present {
			point(series, math.Float64frombits(value.StaleNaN))
		}
	}
	l.last = values
	l.next += step
}

// noise returns each alert that was ever pending, and each fault that a panel names at one of the
// last n scrapes.
func (l *timeline) noise(t *testing.T, n int) (found []string) {
	t.Helper()
	for _, rule := range rules(t) {
		for _, a := range evaluate(t, rule, &l.series, l.now(), step) {
			found = append(found, rule.Alert+": "+a.annotations["summary"])
		}
	}
	for i := range n {
		found = append(found, l.faultsOnDashboard(t, l.now()-time.Duration(i)*step)...)
	}
	slices.Sort(found)
	return slices.Compact(found)
}

var legendLabel = regexp.MustCompile(`{{\w+}}`)

// faultsOnDashboard returns the tiles of the job billing that are orange or red, and the legends
// that name a fault.
func (l *timeline) faultsOnDashboard(t *testing.T, at time.Duration) (found []string) {
	t.Helper()
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			for _, s := range query(t, &l.series, interval.Replace(target.Expr), at) {
				legend := legendLabel.ReplaceAllStringFunc(target.LegendFormat, func(name string) string {
					return s.Metric.Get(strings.Trim(name, "{}"))
				})
				shown := strings.TrimSpace(legend)
				isFault := namesFault.MatchString(p.Title + " " + legend)
				if p.Type == "stat" {
					text, color := p.FieldConfig.Defaults.display(s.F)
					shown = strings.TrimSpace(legend + " " + text)
					isFault = color == "orange" || color == "red"
				}
				if isFault {
					found = append(found, p.Title+": "+shown)
				}
			}
		}
	}
	return found
}

// firing returns the alerts that fire at the end, in the form "2m OutboxNobodyDelivers billing".
// The minutes count from began. It also returns their texts.
func (l *timeline) firing(t *testing.T, began time.Duration) (alerts []string, texts string) {
	t.Helper()
	for _, rule := range rules(t) {
		for _, a := range evaluate(t, rule, &l.series, l.now(), step) {
			if !a.fires || a.last != l.now() {
				continue
			}
			after := a.first + time.Duration(rule.For) - began
			subject := strings.Join(strings.Fields(a.labels["job"]+" "+a.labels["shard"]+" "+a.labels["group"]), "/")
			alerts = append(alerts, strings.TrimSpace(fmt.Sprintf("%dm %s %s", after/time.Minute, rule.Alert, subject)))
			texts += a.annotations["summary"] + ". " + a.annotations["description"] + "\n"
		}
	}
	slices.Sort(alerts)
	return slices.Compact(alerts), texts
}
