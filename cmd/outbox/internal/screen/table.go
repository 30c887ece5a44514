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
	CutMiddle bool
	// Shorten replaces the usual truncation. It may be nil.
	Shorten func(text string, width int) string
	// FoldAt is the width from which a comma-separated list is folded in a pipe. Zero means never.
	FoldAt int
	// Distinct forbids a truncation that makes two different values look the same.
	Distinct bool
	// Below moves the column's cells below their rows if the table is too cramped for its names.
	Below      bool
	AlignRight bool
	// DropPriority allows omitting the column if the row is too wide. The highest value is dropped
	// first. Zero means never.
	DropPriority int
}

func (c Column) cut(text string, width int) string {
	if c.Shorten != nil {
		return c.Shorten(text, width)
	}
	return Cut(text, width, c.CutMiddle)
}

// Cell is a value in a table.
type Cell struct {
	Text string
	Tone Tone
	// Whole forbids truncation. If the text is wider than its column, the row takes several lines.
	Whole bool
}

const (
	// gap is the number of spaces between columns.
	gap = 2
	// minCutWidth is the width below which truncated text becomes useless.
	minCutWidth = 5
)

// Table formats t. On a terminal it omits empty columns and fits the rest to the width. Otherwise
// it prints every column in full, with "-" for an empty cell, so that awk can select fields by
// number. Only long lists are folded there: see [Column.FoldAt].
func (s Screen) Table(t Table) string {
	unlimited := s.Width == 0
	rows := make([][]Cell, len(t.Rows))
	widths := make([]int, len(t.Columns))
	for i, row := range t.Rows {
		rows[i] = slices.Clone(row)
		for c := range row {
			cell := &rows[i][c]
			cell.Text = words.Clean(cell.Text)
			if foldAt := t.Columns[c].FoldAt; foldAt > 0 && unlimited && !s.Wide {
				cell.Text = foldList(cell.Text, foldAt)
			}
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
		widths = s.layOut(t.Columns, widths, rows)
		keepDistinct(t.Columns, widths, rows)
	}

	titles := make([]Cell, len(t.Columns))
	for c, column := range t.Columns {
		titles[c] = Cell{Text: Cut(column.Title, widths[c], column.CutMiddle), Tone: Faint}
	}
	var b strings.Builder
	b.WriteString(s.row(t.Columns, widths, titles) + "\n")
	for _, row := range rows {
		b.WriteString(s.row(t.Columns, widths, row) + "\n")
		b.WriteString(s.below(t.Columns, widths, row))
	}
	return b.String()
}

// layOut returns the widths of the columns on a terminal.
func (s Screen) layOut(columns []Column, natural []int, rows [][]Cell) []int {
	widths := fit(columns, natural, s.Width)
	if !cramped(columns, widths, rows) {
		return widths
	}
	remaining := slices.Clone(natural)
	for c, column := range columns {
		if column.Below {
			remaining[c] = 0
		}
	}
	return fit(columns, remaining, s.Width)
}

// row returns one row. A column of width 0 is left out. After a Whole cell that is wider than its
// column, the row continues on the next line.
func (s Screen) row(columns []Column, widths []int, row []Cell) string {
	var b strings.Builder
	blanks := 0 // Spaces are deferred, so that no line ends with one.
	for c, cell := range row {
		if widths[c] == 0 {
			continue
		}
		if cell.Whole && Width(cell.Text) > widths[c] {
			start := rowWidth(widths[:c]) + gap
			b.WriteString(strings.Repeat(" ", blanks) + s.overflow(cell, start) + "\n")
			blanks = start + widths[c] + gap
			continue
		}
		text := columns[c].cut(cell.Text, widths[c])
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
	return strings.TrimSuffix(b.String(), "\n")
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
