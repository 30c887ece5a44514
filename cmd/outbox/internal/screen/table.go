package screen

import (
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Table is text in columns, with a title above each.
type Table struct {
	Columns []Column
	Rows    [][]Cell
}

// Column says what may happen to a column if the terminal is narrow.
type Column struct {
	Title  string
	Least  int  // it is cut to this width at most; 0: it is never cut
	Middle bool // it loses its middle, because its end tells as much as its beginning
	Right  bool // numbers, which end below one another
	Spare  int  // it is left out if there is no room, the one with the highest number first; 0: never
}

// Cell is a value in a table.
type Cell struct {
	Text string
	Tone Tone
}

const (
	// gap is between two columns.
	gap = 2
	// shortest is a text that says nothing any more.
	shortest = 5
)

// Table returns a table as lines. On a terminal it leaves out empty columns, and what has no room.
// If the screen has no width, every row has every column in full, and an empty cell is "-": so awk
// finds each by its number.
func (s Screen) Table(t Table) string {
	whole := s.Width == 0
	rows := make([][]Cell, len(t.Rows))
	widths := make([]int, len(t.Columns))
	for i, row := range t.Rows {
		rows[i] = slices.Clone(row)
		for c := range row {
			cell := &rows[i][c]
			cell.Text = words.Clean(cell.Text)
			if cell.Text == "" && whole {
				cell.Text = "-"
			}
			widths[c] = max(widths[c], Width(cell.Text))
		}
	}
	for c, column := range t.Columns {
		if widths[c] > 0 || whole {
			widths[c] = max(widths[c], Width(column.Title))
		}
	}
	if !whole {
		widths = fit(t.Columns, widths, s.Width)
	}
	titles := make([]Cell, len(t.Columns))
	for c, column := range t.Columns {
		titles[c] = Cell{column.Title, Faint}
	}
	var b strings.Builder
	for _, row := range append([][]Cell{titles}, rows...) {
		b.WriteString(s.row(t.Columns, widths, row) + "\n")
	}
	return b.String()
}

// row returns one line. A column of width 0 is left out.
func (s Screen) row(columns []Column, widths []int, row []Cell) string {
	var b strings.Builder
	blanks := 0 // before the next text; none at the end of a line
	for c, cell := range row {
		if widths[c] == 0 {
			continue
		}
		text := Cut(cell.Text, widths[c], columns[c].Middle)
		padding := widths[c] - Width(text)
		if s.Width > 0 {
			text = directed(text)
		}
		if columns[c].Right {
			blanks = blanks + padding
			padding = 0
		}
		if text != "" {
			b.WriteString(strings.Repeat(" ", blanks) + s.Paint(cell.Tone, text))
			blanks = 0
		}
		blanks += padding + gap
	}
	return b.String()
}

// fit returns the widths that make a row fit into room. What can be cut shares what is left over:
// the narrowest grows first, so that one long name does not take the room of all others.
func fit(columns []Column, natural []int, room int) []int {
	widths := slices.Clone(natural)
	for c, column := range columns {
		if column.Least > 0 {
			widths[c] = min(widths[c], column.Least)
		}
	}
	for used(widths) > room {
		spare := -1
		for c, column := range columns {
			if widths[c] > 0 && column.Spare > 0 && (spare < 0 || column.Spare > columns[spare].Spare) {
				spare = c
			}
		}
		if spare < 0 {
			break
		}
		widths[spare] = 0
	}
	for used(widths) > room { // a very narrow terminal
		widest := slices.IndexFunc(columns, func(c Column) bool { return c.Least > 0 })
		for c, column := range columns {
			if column.Least > 0 && widths[c] > widths[widest] {
				widest = c
			}
		}
		if widest < 0 || widths[widest] <= shortest {
			break
		}
		widths[widest]--
	}
	for left := room - used(widths); left > 0; left-- {
		narrowest := -1
		for c := range columns {
			if widths[c] > 0 && widths[c] < natural[c] && (narrowest < 0 || widths[c] < widths[narrowest]) {
				narrowest = c
			}
		}
		if narrowest < 0 {
			break
		}
		widths[narrowest]++
	}
	return widths
}

// used returns how wide a row is.
func used(widths []int) int {
	sum := -gap
	for _, w := range widths {
		if w > 0 {
			sum += w + gap
		}
	}
	return sum
}
