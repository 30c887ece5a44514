package screen

import (
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Fact is a labelled value, such as the state of an event.
type Fact struct {
	Name, Text string
	Tone       Tone
}

// Facts formats facts in two columns. On a terminal, long values wrap within their column.
func (s Screen) Facts(facts []Fact) string {
	column := 0
	for _, f := range facts {
		column = max(column, Width(f.Name)+gap)
	}
	available := 0
	if s.Width > 0 {
		available = max(s.Width-column, 20)
	}
	var b strings.Builder
	for _, f := range facts {
		name := f.Name + strings.Repeat(" ", column-Width(f.Name))
		for _, line := range Wrap(words.Clean(f.Text), available) {
			b.WriteString(strings.TrimRight(s.Paint(Faint, name)+s.Paint(f.Tone, line), " ") + "\n")
			name = strings.Repeat(" ", column)
		}
	}
	return b.String()
}
