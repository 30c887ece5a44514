package screen

import (
	"strings"
	"unicode"

	"github.com/mattn/go-runewidth"

	"github.com/outbox/outbox/internal/lib/manual"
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

// CutAroundLink is like [Cut] in the middle, but keeps a link to the manual whole. The texts before
// and after the link then get width cells each.
func CutAroundLink(text string, width int) string {
	link := manual.Link.FindString(text)
	before, after, _ := strings.Cut(text, link)
	return Cut(before, width, true) + link + Cut(after, width, true)
}

// isLink reports whether text is a single word that has a link to the manual, and little else, such
// as the brackets around it.
func isLink(text string) bool {
	const maxOtherBytes = 20
	words := strings.Fields(text)
	if len(words) != 1 {
		return false
	}
	link := manual.Link.FindString(words[0])
	return link != "" && len(words[0])-len(link) <= maxOtherBytes
}

// Wrap breaks text into lines of at most width cells, between words where it can. With a width of 0
// there is one line. A link to the manual is never broken, so its line can be wider.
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
		if isLink(word) {
			line = word
			continue
		}
		parts := strings.Split(cells.Wrap(word, width), "\n") // Break a long word.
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
