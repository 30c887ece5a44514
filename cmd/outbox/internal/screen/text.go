package screen

import (
	"strings"
	"unicode"

	"github.com/mattn/go-runewidth"
)

// cells measures text in the cells of a terminal: a Chinese character takes two.
var cells = runewidth.Condition{StrictEmojiNeutral: true}

// Width returns how many cells a text takes.
func Width(text string) int { return cells.StringWidth(text) }

// Cut truncates text to width cells, with an ellipsis at the end or in the middle.
func Cut(text string, width int, middle bool) string {
	switch {
	case width <= 0:
		return ""
	case Width(text) <= width:
		return text
	case !middle || width < 5:
		return cells.Truncate(text, width, "…")
	}
	end := (width - 1) / 2
	return cells.Truncate(text, width-1-end, "") + "…" + cells.TruncatePrefix(text, end, "")
}

// Wrap breaks text into lines of at most width cells, between words where it can. With a width of 0
// there is one line.
func Wrap(text string, width int) (lines []string) {
	if width <= 0 || Width(text) <= width {
		return []string{text}
	}
	line := ""
	for word := range strings.FieldsSeq(text) {
		if line != "" && Width(line)+1+Width(word) <= width {
			line += " " + word
			continue
		}
		if line != "" {
			lines = append(lines, line)
		}
		parts := strings.Split(cells.Wrap(word, width), "\n") // Break a long word, such as a URL.
		lines = append(lines, parts[:len(parts)-1]...)
		line = parts[len(parts)-1]
	}
	return append(lines, line)
}

// resetDirection appends a left-to-right mark to right-to-left text. Without it, a terminal with
// bidirectional support would also reverse the next column.
func resetDirection(text string) string {
	const leftToRightMark = "\u200e"
	if strings.ContainsFunc(text, func(r rune) bool {
		return unicode.In(r, unicode.Hebrew, unicode.Arabic, unicode.Syriac, unicode.Thaana, unicode.Nko)
	}) {
		return text + leftToRightMark
	}
	return text
}
