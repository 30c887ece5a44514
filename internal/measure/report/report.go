// Package report writes the results of package measure as text, Markdown with charts, or HTML.
package report

import (
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/outbox/outbox/internal/measure"
)

// Report is what one command has measured. It is also the JSON of `outbox bench`.
type Report struct {
	Command     string           `json:"command"`
	Environment []measure.Fact   `json:"environment"`
	Results     []measure.Result `json:"results"`
}

// caution comes with every report.
const caution = "Absolute figures depend on the machine, its disk and its other work. The ratio to the floor does not: " +
	"the floor is a bare program with the same effect, measured in the same run."

// explanations have a title and a text for each group of workloads.
var explanations = map[string][2]string{
	"Latency": {
		"From commit to handler",
		"The floor is a session that is woken the same way and reads the new rows. " +
			"With steady=N, N events a second are due, and each counts from the time that it was due. " +
			"Unsent events were more than the server could commit in time.",
	},
	"Drain": {
		"Working off a backlog",
		"The handler does nothing. The floor reads pages and marks them, without order and retries.",
	},
	"Options": {"Options of the worker", "A backlog is worked off with the option. The floor is the worker without it."},
	"Publish": {
		"What publishers pay",
		"Each session publishes one event a transaction, while a worker delivers them. The floor never notifies, and its worker polls. " +
			"“always” notifies in every transaction. The outbox only notifies while the worker sleeps.",
	},
	"PublishBatch": {"Publishing in batches", "One session calls PublishBatch. The floor is one INSERT of the same rows."},
	"Idle":         {"A worker with nothing to do", "The statements that it sends, and its share of one core."},
	"Memory": {
		"Memory of a worker with a backlog",
		"The worker has a process of its own: first its handlers block, then it works off the backlog.",
	},
	"Subscribers": {"Subscribers of one program", "CPU time of worker and server for each event of a backlog that n subscribers get."},
	"Groups":      {"Three groups", "The time from a commit to the handler of each group. The floor is one group."},
	"Down": {
		"A group that is stopped",
		"The latency of a group beside a stopped one; the floor is a group alone. Then the rows, speed and memory of the stopped group, which catches up.",
	},
	"Restart": {"Starting on a large table", "The time from the start of a group to its first event: at a restart, with 1 % of the ids rolled back, and at the very first start."},
	"Costs": {
		"What one event costs the server",
		"Bytes of WAL and CPU time to insert an event and to mark it as published. " +
			"The floor is the same table without the named index, trigger or foreign key. Differences of a few percent are noise.",
	},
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

// Rows returns the head of a table, and a row for each workload. A unit has up to three columns:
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

// cells returns the value, the floor and the ratio, or an empty text for what a table leaves out.
func cells(f measure.Figure) (texts [3]string) {
	if f.Detail {
		return texts
	}
	texts[0] = number(f.Unit, f.Value)
	if f.Floor != 0 {
		texts[1] = number(f.Unit, f.Floor)
	}
	if f.Ratio != 0 {
		texts[2] = fmt.Sprintf("%.2f ×", f.Ratio)
	}
	return texts
}

// label is the name of a workload without its group.
func label(r measure.Result) string {
	_, name, _ := strings.Cut(r.Name, "/")
	return name
}

// number writes microseconds in the unit that fits, and thousands apart.
func number(unit string, v float64) string {
	suffix := ""
	if strings.HasSuffix(unit, "-us") {
		suffix = " µs"
		if v >= 1e6 {
			v, suffix = v/1e6, " s"
		} else if v >= 1e3 {
			v, suffix = v/1e3, " ms"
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

// WriteMarkdown writes a file, and its charts into the folder results beside it.
func (r Report) WriteMarkdown(file string) error {
	const folder = "results"
	if err := os.MkdirAll(filepath.Join(filepath.Dir(file), folder), 0o755); err != nil {
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# Results\n\nMade by `%s`. [doc.go](doc.go) explains each figure.\n%s\n\n| | |\n|---|---|\n", r.Command, caution)
	for _, f := range r.Environment {
		writeRow(&b, []string{f.Name, f.Value})
	}
	for _, s := range r.sections() {
		fmt.Fprintf(&b, "\n## %s\n\n%s\n\n", s.Title, s.Text)
		if chart := s.Chart(); chart != "" {
			name := folder + "/" + strings.ToLower(s.Name) + ".svg"
			if err := os.WriteFile(filepath.Join(filepath.Dir(file), name), []byte(chart), 0o644); err != nil {
				return err
			}
			fmt.Fprintf(&b, "![%s: outbox and floor](%s)\n\n", s.Title, name)
		}
		for i, row := range s.Rows() {
			writeRow(&b, row)
			if i == 0 {
				fmt.Fprintf(&b, "|---%s|\n", strings.Repeat("|--:", len(row)-1))
			}
		}
	}
	return os.WriteFile(file, []byte(b.String()), 0o644)
}

func writeRow(w io.Writer, cells []string) {
	for _, cell := range cells {
		fmt.Fprintf(w, "| %s ", strings.ReplaceAll(cell, "|", `\|`))
	}
	fmt.Fprintln(w, "|")
}
