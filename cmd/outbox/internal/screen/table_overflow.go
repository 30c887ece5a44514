package screen

import (
	"slices"
	"strings"
)

// keepDistinct flags the cells of Distinct columns as Whole if they would look like another value.
func keepDistinct(columns []Column, widths []int, rows [][]Cell) {
	for c, column := range columns {
		if !column.Distinct || widths[c] == 0 {
			continue
		}
		textOf := make(map[string]string)
		ambiguous := make(map[string]bool)
		for _, row := range rows {
			text := row[c].Text
			short := column.cut(text, widths[c])
			if other, taken := textOf[short]; taken && other != text {
				ambiguous[text] = true
				ambiguous[other] = true
			}
			textOf[short] = text
		}
		for _, row := range rows {
			row[c].Whole = row[c].Whole || ambiguous[row[c].Text]
		}
	}
}

// cramped reports whether a Whole cell does not fit, or a Distinct column is below its MinWidth.
func cramped(columns []Column, widths []int, rows [][]Cell) bool {
	for c, column := range columns {
		squeezed := column.Distinct && widths[c] < column.MinWidth
		if slices.ContainsFunc(rows, func(row []Cell) bool { return (squeezed || row[c].Whole) && Width(row[c].Text) > widths[c] }) {
			return true
		}
	}
	return false
}

// below returns the lines for the cells that have moved below their row. The cells share one line
// if they fit.
func (s Screen) below(columns []Column, widths []int, row []Cell) string {
	const indent = "    "
	available := max(s.Width-len(indent), minCutWidth)
	var texts, lines []string
	for c, cell := range row {
		if !columns[c].Below || widths[c] > 0 || cell.Text == "" {
			continue
		}
		texts = append(texts, cell.Text)
		if cell.Whole || columns[c].Distinct {
			lines = append(lines, Wrap(cell.Text, available)...)
		} else {
			lines = append(lines, columns[c].cut(cell.Text, available))
		}
	}
	if joined := strings.Join(texts, ": "); joined != "" && Width(joined) <= available {
		lines = []string{joined}
	}
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(indent + line + "\n")
	}
	return b.String()
}

// overflow returns a cell that is wider than its column, which begins at the offset start.
func (s Screen) overflow(cell Cell, start int) string {
	lines := Wrap(cell.Text, max(s.Width-start, minCutWidth))
	for i, line := range lines {
		lines[i] = s.Paint(cell.Tone, line)
	}
	return strings.Join(lines, "\n"+strings.Repeat(" ", start))
}
