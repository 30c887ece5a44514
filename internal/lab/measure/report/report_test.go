package report

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/measure"
)

func example() Report {
	return Report{
		Command:     "outbox bench <&>",
		Environment: []measure.Fact{{Name: "machine", Value: "a|b"}},
		Results: []measure.Result{
			{Name: "Latency/idle", Figures: []measure.Figure{
				{Unit: "p50-us", Value: 420, Floor: 400, Ratio: 1.05},
				{Unit: "max-us", Value: 1_234_567},
				{Unit: "commit-p50-us", Value: 987, Detail: true},
			}},
			{Name: "Latency/<steady>", Figures: []measure.Figure{
				{Unit: "p50-us", Value: 2200, Floor: 4400, Ratio: 0.5},
				{Unit: "unsent", Floor: 1176},
			}},
			{Name: "Idle", Figures: []measure.Figure{{Unit: "queries/s", Value: 2.04}}},
			{Name: "Costs/some_idx", Note: "for somebody", Figures: []measure.Figure{{Unit: "mark-log-B", Value: 1, Floor: 1, Ratio: 1}}},
		},
	}
}

// answers lists the texts that the example report must contain in every output format.
var answers = []string{
	"420 µs", "400 µs", "1.05 ×", "1.23 s", "2.20 ms", "0.50 ×", "unsent", "1,176", "2.04", "some_idx", "for somebody", "machine",
}

func says(t *testing.T, text string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(text, w) {
			t.Errorf("does not say %q: %s", w, text)
		}
	}
	if strings.Contains(text, "987") {
		t.Errorf("shows a detail: %s", text)
	}
}

func TestText(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	if err := example().WriteText(&b); err != nil {
		t.Fatal(err)
	}
	says(t, b.String(), append(answers, "FROM COMMIT TO HANDLER")...)

	reader, writer := io.Pipe()
	gone := errors.New("gone")
	reader.CloseWithError(gone)
	if err := example().WriteText(writer); !errors.Is(err, gone) {
		t.Errorf("%v", err)
	}
}

func TestChart(t *testing.T) {
	t.Parallel()
	svg := string(example().sections()[0].Chart())
	wellFormed(t, svg)
	says(t, svg, "420 µs", "400 µs", "&lt;steady&gt;", "prefers-color-scheme:dark")
}

func wellFormed(t *testing.T, text string) {
	t.Helper()
	decoder := xml.NewDecoder(strings.NewReader(text))
	for {
		_, err := decoder.Token()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatalf("%v in %s", err, text)
		}
	}
}

func TestHTML(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	if err := example().WriteHTML(&b); err != nil {
		t.Fatal(err)
	}
	says(t, b.String(), append(answers, "outbox bench &lt;&amp;&gt;", "&lt;steady&gt;", "color-scheme:light dark")...)
	if n := strings.Count(b.String(), "<svg "); n != 2 {
		t.Errorf("%d charts", n)
	}
	for _, foreign := range []string{"src=", "href=", "@import", "url(", "<script", "<link"} {
		if strings.Contains(b.String(), foreign) {
			t.Errorf("needs something from elsewhere: %s", foreign)
		}
	}
}

func TestExplanations(t *testing.T) {
	t.Parallel()
	for _, w := range measure.Plan() {
		group, _, _ := strings.Cut(w.Name, "/")
		if w.Share > 0 && (explanations[group][0] == "" || explanations[group][1] == "") {
			t.Errorf("nothing explains %s", group)
		}
	}
}
