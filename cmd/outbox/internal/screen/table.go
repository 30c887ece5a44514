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

// Column describes a table column, and how it shrinks on a narrow terminal.
type Column struct {
	Title string
	// MinWidth is the width that the column may be truncated to. Zero disables truncation.
	MinWidth int
	// CutMiddle truncates in the middle, for values whose end matters as much as their start.
	CutMiddle  bool
	AlignRight bool
	// DropPriority allows omitting the column if the row is too wide. The highest value is dropped
	// first. Zero means never.
	DropPriority int
}

// Cell is a value in a table.
type Cell struct {
	Text string
	Tone Tone
}

const (
	// gap is the number of spaces between columns.
	gap = 2
	// minCutWidth is the width below which truncated text becomes useless.
	minCutWidth = 5
)

// Table formats t. On a terminal it omits empty columns and fits the rest to the width. Otherwise
// it prints every column in full, with "-" for an empty cell, so that awk can select fields by
// number.
func (s Screen) Table(t Table) string {
	unlimited := s.Width == 0
	rows := make([][]Cell, len(t.Rows))
	widths := make([]int, len(t.Columns))
	for i, row := range t.Rows {
		rows[i] = slices.Clone(row)
		for c := range row {
			cell := &rows[i][c]
			cell.Text = words.Clean(cell.Text)
			if cell.Text == "" && unlimited {
				cell.Text = "-"
			}
			widths[c] = max(widths[c], Width(cell.Text))
		}
	}

	for c, column := range t.Columns {
		if widths[c] > 0 || unlimited {
			widths[c] = max(widths[c], Width(column.Title))
		}
	}
	if !unlimited {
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
	blanks := 0 // Spaces are deferred, so that no line ends with one.
	for c, cell := range row {
		if widths[c] == 0 {
			continue
		}
		text := Cut(cell.Text, widths[c], columns[c].CutMiddle)
		padding := widths[c] - Width(text)
		if s.Width > 0 {
			text = resetDirection(text)
		}
		if columns[c].AlignRight {
			blanks += padding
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

// fit returns column widths that fit into available. It shrinks columns to MinWidth, drops columns
// if necessary, and then distributes the remaining space. The narrowest column grows first, so that
// one long value cannot take all of it.
func fit(columns []Column, natural []int, available int) []int {
	widths := slices.Clone(natural)
	for c, column := range columns {
		if column.MinWidth > 0 {
			widths[c] = min(widths[c], column.MinWidth)
		}
	}

	for rowWidth(widths) > available {
		drop := -1
		for c, column := range columns {
			if widths[c] > 0 && column.DropPriority > 0 && (drop < 0 || column.DropPriority > columns[drop].DropPriority) {
				drop = c
			}
		}
		if drop < 0 {
			break
		}
		widths[drop] = 0
	}

	for rowWidth(widths) > available { // On a very narrow terminal, go below MinWidth.
		widest := slices.IndexFunc(columns, func(c Column) bool { return c.MinWidth > 0 })
		for c, column := range columns {
			if column.MinWidth > 0 && widths[c] > widths[widest] {
				widest = c
			}
		}
		if widest < 0 || widths[widest] <= minCutWidth {
			break
		}
		widths[widest]--
	}

	for left := available - rowWidth(widths); left > 0; left-- {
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

// rowWidth returns the total width of a row, including gaps.
func rowWidth(widths []int) int {
	sum := -gap
	for _, w := range widths {
		if w > 0 {
			sum += w + gap
		}
	}
	return sum
}
