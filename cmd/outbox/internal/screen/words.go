package screen

import (
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Count returns n with its noun, such as "1 event" or "2 events".
func Count[N int | int64](n N, noun string) string { return words.Quantity(int64(n), noun) }

// NonZero formats n for a table. It returns "" for zero, which means none or unknown.
func NonZero(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

// MinTextWidth is the narrowest column that text is wrapped to.
const MinTextWidth = 20

// HangingIndent wraps text to width. The first line starts with prefix, and the other lines are
// indented by its length.
func HangingIndent(prefix, text string, width int) string {
	var b strings.Builder
	for _, line := range Wrap(text, max(width-len(prefix), MinTextWidth)) {
		b.WriteString(prefix + line + "\n")
		prefix = strings.Repeat(" ", len(prefix))
	}
	return b.String()
}
