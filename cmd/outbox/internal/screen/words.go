package screen

import (
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Count returns "1 event" or "2 events".
func Count[N int | int64](n N, noun string) string { return words.Events(int64(n), noun) }

// MinTextWidth is the least width of a column of text.
const MinTextWidth = 20

// HangingIndent returns text behind its beginning, and further lines below it.
func HangingIndent(begin, text string, width int) string {
	var b strings.Builder
	for i, line := range Wrap(text, max(width-len(begin), MinTextWidth)) {
		if i > 0 {
			begin = strings.Repeat(" ", len(begin))
		}
		b.WriteString(begin + line + "\n")
	}
	return b.String()
}
