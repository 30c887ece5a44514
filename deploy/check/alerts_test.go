package check

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"go.yaml.in/yaml/v3"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const alertsFile = "../prometheus/alerts.yaml"

var promQL = parser.NewParser(parser.Options{})

// rules parses alerts.yaml with Prometheus's own parser.
func rules(t *testing.T) []rulefmt.Rule {
	t.Helper()
	groups, errs := rulefmt.ParseFile(alertsFile, false, model.UTF8Validation, promQL, slog.New(slog.DiscardHandler))
	for _, err := range errs {
		t.Error(err)
	}
	if groups == nil {
		t.FailNow()
	}
	var all []rulefmt.Rule
	for _, g := range groups.Groups {
		all = append(all, g.Rules...)
	}
	return all
}

// TestAlerts checks that each alert has a severity, a duration, and instructions for the operator.
func TestAlerts(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	runbook, err := os.ReadFile("../../docs/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	var anchors []string
	for line := range strings.Lines(string(runbook)) {
		if strings.HasPrefix(line, "##") {
			title := strings.TrimLeft(line, "#")
			anchors = append(anchors, strings.ReplaceAll(strings.ToLower(strings.TrimSpace(title)), " ", "-"))
		}
	}
	source, err := os.ReadFile(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	alerts := bytes.Count(source, []byte("- alert:"))
	waits := bytes.Count(source, []byte("\n        for:"))
	if alerts != waits {
		t.Errorf("%d alerts have %d for: each says after how long it is one, if only 0m", alerts, waits)
	}
	seen := make(map[string]bool)
	for _, r := range rules(t) {
		if seen[r.Alert] {
			t.Errorf("%s: there are two", r.Alert)
		}
		seen[r.Alert] = true
		if !slices.Contains([]string{"info", "warning", "critical"}, r.Labels["severity"]) {
			t.Errorf("%s: severity %q", r.Alert, r.Labels["severity"])
		}
		if r.Annotations["summary"] == "" {
			t.Errorf("%s has no summary", r.Alert)
		}
		anchor, ok := strings.CutPrefix(r.Annotations["runbook_url"], "https://github.com/outbox/outbox/blob/main/docs/operations.md#")
		if !ok || !slices.Contains(anchors, anchor) {
			t.Errorf("%s: the runbook has no %q; it has %q", r.Alert, r.Annotations["runbook_url"], anchors)
		}
		description := r.Annotations["description"]
		// The description ends with a command.
		command := description[strings.LastIndex(description, ": ")+1:]
		command = strings.TrimSpace(command)
		name, rest, _ := strings.Cut(command, " ")
		switch {
		case !slices.Contains([]string{"outbox", "curl", "psql"}, name):
			t.Errorf("%s: the description names no command: %q", r.Alert, command)
		case name == "outbox":
			mustKnow(t, strings.Fields(rest))
		}
	}
}

// unitTests is the subset of promtool's unit test format that alerts_test.yaml uses.
type unitTests struct {
	RuleFiles          []string       `yaml:"rule_files"`
	EvaluationInterval model.Duration `yaml:"evaluation_interval"`
	Tests              []struct {
		Name        string
		Interval    model.Duration
		InputSeries []struct{ Series, Values string } `yaml:"input_series"`
		Alerts      []struct {
			EvalTime  model.Duration `yaml:"eval_time"`
			Alertname string
			Expected  []struct {
				Labels      map[string]string `yaml:"exp_labels"`
				Annotations map[string]string `yaml:"exp_annotations"`
			} `yaml:"exp_alerts"`
		} `yaml:"alert_rule_test"`
	}
}

// TestUnitTests runs alerts_test.yaml without promtool, which links the clients of every cloud.
func TestUnitTests(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	const file = "../prometheus/alerts_test.yaml"
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var tests unitTests
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	decoder.KnownFields(true)
	if err := decoder.Decode(&tests); err != nil {
		t.Fatal(err)
	}
	if len(tests.RuleFiles) != 1 || filepath.Join(filepath.Dir(file), tests.RuleFiles[0]) != alertsFile {
		t.Fatalf("rule_files: %q", tests.RuleFiles)
	}
	all := rules(t)
	fired := make(map[string]bool)
	for _, tt := range tests.Tests {
		t.Run(tt.Name, func(t *testing.T) {
			var series samples
			for _, s := range tt.InputSeries {
				series.load(t, s.Series+" "+s.Values, time.Duration(tt.Interval))
			}
			for _, want := range tt.Alerts {
				i := slices.IndexFunc(all, func(r rulefmt.Rule) bool { return r.Alert == want.Alertname })
				if i < 0 {
					t.Errorf("there is no alert %s", want.Alertname)
					continue
				}
				var expected []string
				for _, e := range want.Expected {
					fired[want.Alertname] = true
					expected = append(expected, show(e.Labels, e.Annotations))
				}
				slices.Sort(expected)
				if got := firing(t, all[i], &series, time.Duration(want.EvalTime), time.Duration(tests.EvaluationInterval)); !slices.Equal(got, expected) {
					t.Errorf("%s at %s:\ngot  %s\nwant %s", want.Alertname, want.EvalTime, strings.Join(got, "\n     "), strings.Join(expected, "\n     "))
				}
			}
		})
	}
	for _, r := range all {
		if !fired[r.Alert] {
			t.Errorf("no test has %s fire", r.Alert)
		}
	}
}

func show(labels, annotations map[string]string) string {
	return fmt.Sprintf("labels %q annotations %q", labels, annotations) // fmt sorts the keys
}

// firing returns the alerts of a rule that are firing at the time until.
func firing(t *testing.T, rule rulefmt.Rule, series *samples, until, interval time.Duration) (shown []string) {
	t.Helper()
	for _, a := range evaluate(t, rule, series, until, interval) {
		if a.fires && a.last == until.Truncate(interval) {
			shown = append(shown, show(a.labels, a.annotations))
		}
	}
	slices.Sort(shown)
	return shown
}
