package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const output = `cpu: Some 7 Processor
BenchmarkGroupsDrain/round=1/peer=outbox/settings=three-groups-2 	1	5 ns/op	9000 events/s
BenchmarkGroupsDrain/round=1/peer=watermill-sql/settings=three-groups 	1	4000 events/s
BenchmarkGroupsDrain/round=2/peer=outbox/settings=three-groups-2 	1	1000 events/s
BenchmarkGroupsDrain/round=3/peer=outbox/settings=three-groups-2 	1	2000 events/s
PASS
`

// peersHead is the header of the tables with all libraries.
const peersHead = "|row|Outbox|River|watermill-sql|"

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPageHasEveryLine(t *testing.T) {
	page := read(t, pageFile)
	bothPages := page + read(t, detailsFile)
	for _, row := range allRows {
		for _, l := range row.lines {
			if _, err := update(bothPages, []string{row.head(l)}); err != nil {
				t.Error(err)
			}
		}
	}
	if !strings.Contains(page, peersHead) {
		t.Errorf("%s has no table with the header %s", pageFile, peersHead)
	}
}

func TestRunReplacesOnlyItsOwnFigures(t *testing.T) {
	rows, _ := selectRows([]string{"groups-backlog"})
	lines, err := rows[0].fill(parseResults(output, false))
	if err != nil {
		t.Fatal(err)
	}
	const others = "\n\n" + peersHead + "\n|`backlog` events/s|1|2|3|\n"
	page, err := update(others+"|`groups-backlog` events/s|7||8|\n\nEnd\n", lines)
	if want := others + "|`groups-backlog` events/s|2,000||4,000|\n\nEnd\n"; page != want || err != nil {
		t.Errorf("got %q (%v), want %q", page, err, want)
	}
	if _, err := update(others, lines); err == nil {
		t.Error("a page without the line is accepted")
	}
}

func TestRunWritesEachLineToItsPage(t *testing.T) {
	t.Chdir(t.TempDir())
	err := os.CopyFS(".", fstest.MapFS{
		pageFile:    {Data: []byte("Measured on here.\n|`tx` events/s|1|\n")},
		detailsFile: {Data: []byte("Details\n|`a` CPU|2|\n")},
		readmeFile:  {Data: []byte("|Exactly-once inserts (events/s)|1|\n")},
	})
	if err != nil {
		t.Fatal(err)
	}
	err = writePages([]string{"|`tx` events/s|3|", "|`a` CPU|4|"}, "here")
	if err != nil {
		t.Fatal(err)
	}
	err = writePages([]string{"|`tx` events/s|5|", "|`b` ms|6|"}, "here")
	if err == nil {
		t.Error("a line that neither page has is accepted")
	}
	err = writePages([]string{"|`tx` events/s|7|"}, "elsewhere")
	if err == nil || !strings.Contains(err.Error(), "Measured on elsewhere.") {
		t.Errorf("figures from another machine: got %v, want an error with the line to write", err)
	}
	for file, want := range map[string]string{
		pageFile:    "Measured on here.\n|`tx` events/s|3|\n",
		detailsFile: "Details\n|`a` CPU|4|\n",
		readmeFile:  "|Exactly-once inserts (events/s)|3|\n",
	} {
		got, err := os.ReadFile(file)
		if err != nil || string(got) != want {
			t.Errorf("%s has %q (%v), want %q", file, got, err, want)
		}
	}
}

func TestReadmeQuotesThePage(t *testing.T) {
	lines := readmeLines(strings.Split(read(t, pageFile), "\n"))
	if len(lines) != len(quotes) {
		t.Errorf("%s has %d of the %d quoted lines", pageFile, len(lines), len(quotes))
	}
	head := strings.Replace(peersHead, "row", "", 1)
	want := head + "\n|---|--:|--:|--:|\n" + strings.Join(lines, "\n") + "\n\n"
	if !strings.Contains(read(t, readmeFile), want) {
		t.Errorf("%s does not have the table\n%s", readmeFile, want)
	}
}

func TestRunRefreshesOnlyQuotedLines(t *testing.T) {
	got := refreshQuotes("|`a` ms|1|\n|`b` ms|2|\n", []string{"|`b` ms|3|", "|`c` ms|4|"})
	if want := "|`a` ms|1|\n|`b` ms|3|\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMissingFigureIsAnError(t *testing.T) {
	for _, row := range allRows {
		if lines, err := row.fill(parseResults("PASS\n", false)); err == nil {
			t.Errorf("%s has %q", row.name, lines)
		}
	}
}

func TestSelectRows(t *testing.T) {
	rows, err := selectRows([]string{"drain-100", "groups", "groups-backlog"})
	var names []string
	for _, r := range rows {
		names = append(names, r.name)
	}
	if err != nil || !slices.Equal(names, []string{"drain-100", "groups-latency", "groups-backlog"}) {
		t.Errorf("%q, %v", names, err)
	}
	if _, err := selectRows([]string{"dra"}); err == nil || !strings.Contains(err.Error(), "drain-1 ") {
		t.Errorf("an unknown name: %v", err)
	}
}

func FuzzParseResults(f *testing.F) {
	f.Add(output)
	f.Fuzz(func(t *testing.T, output string) {
		if r := parseResults(output, false); strings.Count(r.String(), "\n") != len(r) {
			t.Errorf("%d figures are printed as %q", len(r), r)
		}
	})
}

func TestCPUTimeMayBeMissing(t *testing.T) {
	lines, err := row{name: "load", lines: cpuLines()[:1]}.fill(results{})
	if err != nil || !slices.Equal(lines, []string{"|`load` worker|–|–|–|"}) {
		t.Errorf("%q, %v", lines, err)
	}
}

func TestReadmeQuotesAGuestsColumns(t *testing.T) {
	got := readmeLines([]string{"|" + guestLine + "|1|2|3|4|5|6|7|8|"})
	if len(got) != 2 || !strings.HasSuffix(got[0], "ms)|1|2||") || !strings.HasSuffix(got[1], "(MiB)|7|8||") {
		t.Errorf("got %q, want the median and the memory of Outbox and River", got)
	}
}

func TestComparison(t *testing.T) {
	r := row{name: "row", lines: []line{newLine("label", median("a"), nil, median("peer"))}}
	text := r.comparison("v1", results{"a": {100, 900, 200}}, results{"a": {400}, "new": {500}})
	want := "v1 now now÷then 200 400 2 a (100 to 900; now 400 to 400) " +
		"– 500 – new (–; now 500 to 500) 200 400 2 |`row` label| column 1"
	if got := strings.Join(strings.Fields(text), " "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBenchmarksOfAPatternStayApart(t *testing.T) {
	r := parseResults("BenchmarkA 1 5 rows\nBenchmarkB 1 7 rows\n", true)
	if r.median("rows A") != 5 || r.median("rows B") != 7 {
		t.Error(r)
	}
}
