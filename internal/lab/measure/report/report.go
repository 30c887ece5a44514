// Package report writes the results of package measure as text, or as HTML with charts.
package report

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/outbox/outbox/internal/lab/measure"
)

// Report holds the results of one command. It also defines the JSON output of `outbox bench`.
type Report struct {
	Command     string           `json:"command"`
	Environment []measure.Fact   `json:"environment"`
	Results     []measure.Result `json:"results"`
}

// caution is printed in every text and HTML report.
const caution = "Absolute figures depend on the machine, its disk and its other work. The ratio to the floor does not: " +
	"the floor is a bare program with the same effect, measured in the same run."

// explanations maps each group of workloads to its title and description.
var explanations = map[string][2]string{
	"Latency": {
		"From commit to handler",
		"The floor is a session that is woken the same way and reads the new rows. " +
			"With steady=N, N events a second are due, and each counts from the time that it was due. " +
			"commit-p50 always counts from the commit, and transaction-p50 includes the publishing transaction. " +
			"Unsent events were more than the server could commit in time.",
	},
	"Drain": {
		"Working off a backlog",
		"The handler does nothing. The floor reads pages and marks them, without order and retries.",
	},
	"Publish": {
		"What publishers pay",
		"Each session publishes one event a transaction, while a worker delivers them. The floor never notifies, and its worker polls. " +
			"“always” notifies in every transaction. The outbox only notifies while the worker sleeps.",
	},
	"PublishBatch": {"Publishing in batches", "One session calls PublishBatch. The floor is one INSERT of the same rows."},
	"Idle":         {"A worker with nothing to do", "The statements that it sends, and its share of one core."},
}

// section is a group of workloads, such as Latency.
type section struct {
	Name, Title, Text string
	results           []measure.Result
}

func (r Report) sections() (sections []*section) {
	for _, result := range r.Results {
		group, _, _ := strings.Cut(result.Name, "/")
		if len(sections) == 0 || sections[len(sections)-1].Name != group {
			about := explanations[group]
			sections = append(sections, &section{Name: group, Title: about[0], Text: about[1]})
		}
		last := sections[len(sections)-1]
		last.results = append(last.results, result)
	}
	return sections
}

// Rows returns a header row, followed by a row for each workload. A unit has up to three columns:
// value, floor and ratio.
func (s *section) Rows() [][]string {
	type column struct {
		unit string
		part int
	}
	var columns []column
	head := []string{""}
	for _, r := range s.results {
		for _, f := range r.Figures {
			for part, cell := range cells(f) {
				c := column{f.Unit, part}
				if cell != "" && !slices.Contains(columns, c) {
					columns = append(columns, c)
					head = append(head, []string{strings.TrimSuffix(f.Unit, "-us"), "floor", "ratio"}[part])
				}
			}
		}
	}
	rows := [][]string{head}
	for _, r := range s.results {
		row := make([]string, len(head))
		row[0] = label(r)
		if r.Note != "" {
			row[0] += ": " + r.Note
		}
		for _, f := range r.Figures {
			for part, cell := range cells(f) {
				if i := slices.Index(columns, column{f.Unit, part}); i >= 0 {
					row[1+i] = cell
				}
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// cells formats the value, floor and ratio of f. A cell that tables omit is empty.
func cells(f measure.Figure) (texts [3]string) {
	if f.Detail {
		return texts
	}
	texts[0] = Number(f.Unit, f.Value)
	if f.Floor != 0 {
		texts[1] = Number(f.Unit, f.Floor)
	}
	if f.Ratio != 0 {
		texts[2] = fmt.Sprintf("%.2f ×", f.Ratio)
	}
	return texts
}

// label returns the name of a workload without its group.
func label(r measure.Result) string {
	_, name, _ := strings.Cut(r.Name, "/")
	return name
}

// Number formats v with thousands separators. If unit ends in -us, v is in microseconds, and is
// scaled to µs, ms or s.
func Number(unit string, v float64) string {
	if v < 0 {
		return "-" + Number(unit, -v)
	}
	suffix := ""
	if strings.HasSuffix(unit, "-us") {
		suffix = " µs"
		if v >= 1e6 {
			v = v / 1e6
			suffix = " s"
		} else if v >= 1e3 {
			v = v / 1e3
			suffix = " ms"
		}
	}
	digits := 2
	if v >= 100 || v == math.Trunc(v) {
		digits = 0
	}
	text := strconv.FormatFloat(v, 'f', digits, 64)
	for i := len(text) - 3; digits == 0 && i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text + suffix
}

// WriteText writes tables for a terminal.
func (r Report) WriteText(w io.Writer) error {
	var b strings.Builder
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, f := range r.Environment {
		fmt.Fprintf(table, "%s\t%s\n", f.Name, f.Value)
	}
	table.Flush()
	for _, s := range r.sections() {
		fmt.Fprintf(&b, "\n%s\n", strings.ToUpper(s.Title))
		for _, row := range s.Rows() {
			fmt.Fprintln(table, strings.Join(row, "\t"))
		}
		table.Flush()
		fmt.Fprintln(&b, s.Text)
	}
	fmt.Fprintf(&b, "\n%s\n", caution)
	_, err := io.WriteString(w, b.String())
	return err
}
