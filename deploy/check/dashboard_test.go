package check

import (
	"cmp"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/metrics"
)

// panel holds the fields of a Grafana panel that the tests check.
type panel struct {
	ID          int
	Type        string
	Title       string
	Description string
	GridPos     struct{ X, Y, W, H int }
	Targets     []struct{ Expr, RefID, LegendFormat string }
	FieldConfig struct{ Defaults field }
}

// field holds the settings with which a panel displays its values.
type field struct {
	Unit, NoValue string
	Thresholds    struct {
		Steps []struct {
			Color string
			Value *float64 // nil for the first step
		}
	}
	Mappings []struct {
		Options map[string]struct{ Text, Color string }
	}
}

// display returns the text and the colour of a tile that has a value.
func (f field) display(value float64) (text, color string) {
	text = strconv.FormatFloat(value, 'g', -1, 64)
	for _, step := range f.Thresholds.Steps {
		if step.Value == nil || value >= *step.Value {
			color = step.Color
		}
	}
	for _, mapping := range f.Mappings {
		if to, ok := mapping.Options[text]; ok {
			return to.Text, cmp.Or(to.Color, color)
		}
	}
	return text, color
}

// namesFault matches the titles and legends that claim a fault by their mere presence.
var namesFault = regexp.MustCompile(
	`(?i)away|paused|throttled|degraded|not listening|missing|differing|fail|permanent|no_handler|dead|overdue|rescued|reconnects|not envelopes`)

type dashboard struct {
	UID           string
	SchemaVersion int
	Panels        []panel
	Templating    struct {
		List []struct{ Name, Type, Definition string }
	}
}

// interval replaces Grafana's variables with example values.
var interval = strings.NewReplacer("$__rate_interval", "1m", "$namespace", ".*", "$job", "billing")

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	content, err := os.ReadFile("../grafana/outbox.json")
	if err != nil {
		t.Fatal(err)
	}
	var d dashboard
	if err := json.Unmarshal(content, &d); err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDashboard(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	d := readDashboard(t)
	if d.UID != "outbox" || d.SchemaVersion < 39 { // Grafana 11 uses version 39.
		t.Errorf("uid %q, schemaVersion %d", d.UID, d.SchemaVersion)
	}
	var variables []string
	for _, v := range d.Templating.List {
		variables = append(variables, v.Name)
	}
	if want := []string{"datasource", "namespace", "job"}; !slices.Equal(variables, want) {
		t.Errorf("variables %q, want %q", variables, want)
	}
	ids := make(map[int]bool)
	for i, p := range d.Panels {
		if ids[p.ID] {
			t.Errorf("%s: there are two panels with the id %d", p.Title, p.ID)
		}
		ids[p.ID] = true
		for _, o := range d.Panels[:i] {
			a := p.GridPos
			b := o.GridPos
			if a.X < b.X+b.W && b.X < a.X+a.W && a.Y < b.Y+b.H && b.Y < a.Y+a.H {
				t.Errorf("%s lies over %s", p.Title, o.Title)
			}
		}
		if p.GridPos.X+p.GridPos.W > 24 {
			t.Errorf("%s is wider than the screen", p.Title)
		}
		if p.Type == "row" {
			continue
		}
		if p.Title == "" || p.Description == "" || len(p.Targets) == 0 {
			t.Errorf("panel %d, %q, has no title, description or query", p.ID, p.Title)
		}
		for _, target := range p.Targets {
			expr := interval.Replace(target.Expr)
			if strings.Contains(expr, "$") {
				t.Errorf("%s: an unknown variable: %s", p.Title, target.Expr)
			}
			if _, err := promQL.ParseExpr(expr); err != nil {
				t.Errorf("%s: %s: %v", p.Title, target.Expr, err)
			}
			selectors := strings.Count(target.Expr, "{")
			filtered := strings.Count(target.Expr, `{namespace=~"$namespace", job="$job"`)
			if selectors != filtered {
				t.Errorf("%s: a query for all jobs at once: %s", p.Title, target.Expr)
			}
		}
	}
}

// TestPanelsWithoutData checks what a panel shows if its queries return nothing. Grafana gives a
// tile the colour of its first threshold then.
func TestPanelsWithoutData(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	for _, p := range readDashboard(t).Panels {
		f := p.FieldConfig.Defaults
		if p.Type == "stat" && (f.Thresholds.Steps[0].Color != "transparent" || f.NoValue != "no data") {
			t.Errorf("%s: without data, the tile is %s and says %q", p.Title, f.Thresholds.Steps[0].Color, f.NoValue)
		}
		if p.Type != "row" && f.Unit == "" {
			t.Errorf("%s has no unit", p.Title)
		}
		if p.Type != "timeseries" {
			continue
		}
		hidesZeros := true
		for _, target := range p.Targets {
			hidesZeros = hidesZeros && strings.Contains(target.Expr, "> 0")
			if namesFault.MatchString(target.LegendFormat) && !strings.HasSuffix(target.Expr, "> 0") {
				t.Errorf("%s: the legend lists %q even for a series of zeros", p.Title, target.LegendFormat)
			}
		}
		if hidesZeros && f.NoValue == "" {
			t.Errorf("%s can be empty while all is well, and has no text for that", p.Title)
		}
	}
}

// TestShardsStayApart checks that no alert and no panel merges the series of different shards.
func TestShardsStayApart(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	check := func(where, expr string) {
		parsed, err := promQL.ParseExpr(interval.Replace(expr))
		if err != nil {
			t.Fatalf("%s: %v", where, err)
		}
		parser.Inspect(parsed, func(n parser.Node, _ []parser.Node) error {
			var merges bool
			switch n := n.(type) {
			case *parser.AggregateExpr:
				merges = n.Op != parser.TOPK && !slices.Contains(n.Grouping, "shard")
			case *parser.BinaryExpr:
				merges = n.VectorMatching != nil && n.VectorMatching.On && !slices.Contains(n.VectorMatching.MatchingLabels, "shard")
			}
			if merges {
				t.Errorf("%s merges the shards: %s", where, n)
			}
			return nil
		})
	}
	for _, r := range rules(t) {
		if r.Alert == "OutboxMetricsAbsent" || r.Alert == "OutboxTargetDown" { // These concern no single shard.
			continue
		}
		check(r.Alert, r.Expr)
		if !strings.Contains(r.Annotations["summary"], `"shard"`) {
			t.Errorf("%s: the summary does not name the shard", r.Alert)
		}
	}
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			check(p.Title, target.Expr)
			if !strings.HasPrefix(target.LegendFormat, "{{shard}}") {
				t.Errorf("%s: the legend %q does not name the shard", p.Title, target.LegendFormat)
			}
		}
	}
}

// described returns the names of a worker's metrics, without histogram suffixes.
func described(t *testing.T) []string {
	t.Helper()
	to := make(chan *prometheus.Desc, 1000)
	metrics.New().Describe(to)
	close(to)
	var names []string
	for d := range to {
		// Desc has no accessor for the name.
		name := regexp.MustCompile(`fqName: "([^"]+)"`).FindStringSubmatch(d.String())
		if name == nil {
			t.Fatalf("no name in %s", d)
		}
		names = append(names, name[1])
	}
	if len(names) < 20 {
		t.Fatalf("%d metrics", len(names))
	}
	return names
}

// metricsOf returns the names of the metrics that a PromQL expression selects.
func metricsOf(t *testing.T, expr string) []string {
	t.Helper()
	parsed, err := promQL.ParseExpr(interval.Replace(expr))
	if err != nil {
		return nil // Another test reports syntax errors.
	}
	var names []string
	parser.Inspect(parsed, func(n parser.Node, _ []parser.Node) error {
		if s, ok := n.(*parser.VectorSelector); ok {
			names = append(names, s.Name)
		}
		return nil
	})
	return names
}

// TestMetrics checks that the alerts and the dashboard only use existing metrics, and that the
// dashboard shows every metric.
func TestMetrics(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	known := described(t)
	check := func(where, name string) string {
		for _, suffix := range []string{"_bucket", "_sum", "_count"} {
			if base, ok := strings.CutSuffix(name, suffix); ok && slices.Contains(known, base) {
				name = base
			}
		}
		if name != "up" && !slices.Contains(known, name) { // up is Prometheus's own
			t.Errorf("%s: there is no metric %q", where, name)
		}
		return name
	}
	for _, r := range rules(t) {
		for _, name := range metricsOf(t, r.Expr) {
			check(r.Alert, name)
		}
	}
	shown := make(map[string]bool)
	d := readDashboard(t)
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			for _, name := range metricsOf(t, target.Expr) {
				shown[check(p.Title, name)] = true
			}
		}
	}
	for _, v := range d.Templating.List {
		if v.Type != "query" {
			continue
		}
		selector := regexp.MustCompile(`^label_values\((.*), \w+\)$`).FindStringSubmatch(v.Definition)
		if selector == nil {
			t.Errorf("variable %s: %q", v.Name, v.Definition)
			continue
		}
		for _, name := range metricsOf(t, selector[1]) {
			check("variable "+v.Name, name)
		}
	}
	for _, name := range known {
		if !shown[name] {
			t.Errorf("the dashboard does not show %s", name)
		}
	}
}
