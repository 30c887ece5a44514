package screen

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestTableKeepsNames(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		width := rapid.IntRange(40, 200).Draw(t, "width")
		below := rapid.Bool().Draw(t, "below")
		part := rapid.StringMatching(`[a-c.:가]{0,60}`)
		before := part.Draw(t, "before")
		after := part.Draw(t, "after")
		name := part.Draw(t, "name")
		table := Table{Columns: []Column{
			{Title: "ID"},
			{Title: "TYPE", MinWidth: 36, Shorten: ShortType, Distinct: true},
			{Title: "NAME", MinWidth: 10, Below: below},
			{Title: "ERROR", MinWidth: 27, Shorten: ShortError, Below: below},
		}}
		for _, difference := range []string{"1", "2"} {
			table.Rows = append(table.Rows, []Cell{
				{Text: "7"}, {Text: before + difference + after}, {Text: name, Whole: true}, {Text: before + ": x" + after},
			})
		}

		got := Screen{Width: width}.Table(table)
		for _, want := range []string{"1", "2", name} {
			if !strings.Contains(strings.Join(strings.Fields(got), ""), want) {
				t.Errorf("want %q, which identifies a row, in\n%s", want, got)
			}
		}
		for line := range strings.SplitSeq(strings.TrimSuffix(got, "\n"), "\n") {
			if line == "" || Width(line) > width {
				t.Errorf("got the line %q, want 1 to %d cells", line, width)
			}
		}
	})
}
