package screen

import (
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Fact is a labelled value, such as the state of an event.
type Fact struct {
	Name, Text string
	Tone       Tone
	// Command keeps Text on one line. A pasted line break would cut off its last flags.
	Command bool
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
		lines := []string{words.Clean(f.Text)}
		if !f.Command {
			lines = Wrap(lines[0], available)
		}
		for _, line := range lines {
			b.WriteString(strings.TrimRight(s.Paint(Faint, name)+s.Paint(f.Tone, line), " ") + "\n")
			name = strings.Repeat(" ", column)
		}
	}
	return b.String()
}
