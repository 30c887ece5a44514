package screen

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

var columns = []Column{
	{Title: "ID", AlignRight: true},
	{Title: "STATE"},
	{Title: "TYPE", MinWidth: 12, CutMiddle: true},
	{Title: "WHEN", DropPriority: 1},
	{Title: "AGGREGATE", DropPriority: 2},
	{Title: "ERROR", MinWidth: 20},
}

func row(cells ...string) (row []Cell) {
	for _, text := range cells {
		row = append(row, Cell{Text: text})
	}
	return row
}

func TestTable(t *testing.T) {
	t.Parallel()
	const aggregate = "order/018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"
	failed := row("48211907", "retrying", "BalanceChanged", "43m ago", aggregate, "422 amount must be positive, and the currency one of EUR, USD or KRW")
	for _, tt := range []struct {
		name  string
		width int
		rows  [][]Cell
		want  string
	}{
		{"fits 80 columns", 80, [][]Cell{failed, row("7", "dead", "Paid", "2s ago", aggregate, "boom")}, `
      ID  STATE     TYPE            WHEN     ERROR
48211907  retrying  BalanceChanged  43m ago  422 amount must be positive, and t…
       7  dead      Paid            2s ago   boom
`},
		{"leaves out more if it is narrow", 50, [][]Cell{failed}, `
      ID  STATE     TYPE          ERROR
48211907  retrying  Balanc…anged  422 amount must…
`},
		{"shows all that fits", 200, [][]Cell{failed}, `
      ID  STATE     TYPE            WHEN     AGGREGATE                                   ERROR
48211907  retrying  BalanceChanged  43m ago  ` + aggregate + `  422 amount must be positive, and the currency one of EUR, USD or KRW
`},
		{"leaves out what is empty", 80, [][]Cell{row("7", "pending", "Paid", "2s ago", aggregate, "")}, `
ID  STATE    TYPE  WHEN    AGGREGATE
 7  pending  Paid  2s ago  ` + aggregate + `
`},
		{"has everything in a pipe", 0, [][]Cell{row("7", "pending", "Paid", "", "", "")}, `
ID  STATE    TYPE  WHEN  AGGREGATE  ERROR
 7  pending  Paid  -     -          -
`},
		{"measures what takes two cells", 80, [][]Cell{row("7", "dead", "결제완료됨", "2s ago", "", "카드가 거절되었습니다"), row("8", "dead", "Paid", "2s ago", "", "boom")}, `
ID  STATE  TYPE        WHEN    ERROR
 7  dead   결제완료됨  2s ago  카드가 거절되었습니다
 8  dead   Paid        2s ago  boom
`},
		{"lets no text move the cursor", 80, [][]Cell{row("7", "dead", "a\x1b[2Jb", "", "", "x\ty\r\nz\u202eabc\u009b31m")}, `
ID  STATE  TYPE    ERROR
 7  dead   a [2Jb  x y  z abc 31m
`},
		{"ends a text from right to left", 80, [][]Cell{row("7", "dead", "תשלום", "2s ago", "", "")}, `
ID  STATE  TYPE   WHEN
 7  dead   תשלום` + "\u200e" + `  2s ago
`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got := Screen{Width: tt.width}.Table(Table{Columns: columns, Rows: tt.rows})
			if got != tt.want[1:] {
				t.Errorf("\n%s\nwant\n%s", got, tt.want[1:])
			}
		})
	}
}

func TestColour(t *testing.T) {
	t.Parallel()
	table := Table{Columns: columns[:2], Rows: [][]Cell{{{Text: "7"}, {Text: "dead", Tone: Bad}}}}
	if got, want := (Screen{Width: 80, Colour: true}).Table(table), "\x1b[2mID\x1b[0m  \x1b[2mSTATE\x1b[0m\n 7  \x1b[31mdead\x1b[0m\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if got := (Screen{Width: 80}).Table(table); strings.Contains(got, "\x1b") {
		t.Errorf("%q", got)
	}
}

// Whatever the texts are, a line fits a terminal that has room for the columns that are never cut.
func TestTableFits(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		width := rapid.IntRange(46, 200).Draw(t, "width")
		text := rapid.OneOf(rapid.String(), rapid.StringMatching(`[a-z가-힣 \x1b\t]{0,300}`))
		var rows [][]Cell
		for range rapid.IntRange(1, 4).Draw(t, "rows") {
			rows = append(rows, row("9223372036854775807", "published", text.Draw(t, "type"), "43m ago", "order/018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091", text.Draw(t, "error")))
		}
		got := Screen{Width: width}.Table(Table{Columns: columns, Rows: rows})
		if lines := strings.Split(got, "\n"); len(lines) != len(rows)+2 {
			t.Fatalf("%d lines for %d rows: %q", len(lines), len(rows), got)
		}
		for line := range strings.Lines(got) {
			if w := Width(strings.TrimSuffix(line, "\n")); w > width {
				t.Errorf("%d cells, not %d: %q", w, width, line)
			}
			if strings.ContainsAny(line, "\x1b\t\r") {
				t.Errorf("%q", line)
			}
		}
	})
}

func TestCut(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text   string
		width  int
		middle bool
		want   string
	}{
		{"BalanceChanged", 14, false, "BalanceChanged"},
		{"BalanceChanged", 8, false, "Balance…"},
		{"BalanceChanged", 9, true, "Bala…nged"},
		{"BalanceChanged", 4, true, "Bal…"},
		{"BalanceChanged", 0, true, ""},
		{"카드가 거절", 7, false, "카드가…"},
		{"카드가 거절", 6, false, "카드…"},
	} {
		if got := Cut(tt.text, tt.width, tt.middle); got != tt.want {
			t.Errorf("%q to %d: %q, want %q", tt.text, tt.width, got, tt.want)
		}
	}
}

func TestWrap(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text  string
		width int
		want  string
	}{
		{"as it is", 0, "as it is"},
		{"one two three", 7, "one two|three"},
		{"see https://example.com/a/long/path now", 12, "see|https://exam|ple.com/a/lo|ng/path now"},
		{"가나다 라마", 5, "가나|다|라마"},
		{"", 5, ""},
	} {
		if got := strings.Join(Wrap(tt.text, tt.width), "|"); got != tt.want {
			t.Errorf("%q to %d: %q, want %q", tt.text, tt.width, got, tt.want)
		}
	}
}

func TestFacts(t *testing.T) {
	t.Parallel()
	facts := []Fact{{Name: "state", Text: "dead"}, {Name: "last error", Text: "422 the amount must\nbe positive"}}
	for width, want := range map[int]string{
		0:  "state       dead\nlast error  422 the amount must be positive\n",
		34: "state       dead\nlast error  422 the amount must be\n            positive\n",
	} {
		if got := (Screen{Width: width}).Facts(facts); got != want {
			t.Errorf("%d wide: %q, want %q", width, got, want)
		}
	}
}
