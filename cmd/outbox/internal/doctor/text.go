package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
)

// resultStyles gives the order and appearance of results in the text output.
var resultStyles = []struct {
	result Result
	symbol string
	tone   screen.Tone
}{
	{ResultProblem, "✗", screen.Bad},
	{ResultNote, "!", screen.Warning},
	{ResultUnknown, "?", screen.Warning},
	{ResultOK, "✓", screen.Good},
}

// Text lists the findings with problems first, each followed by its remedy.
func (e *Examination) Text(display screen.Screen) string {
	var b strings.Builder
	paragraph := func(prefix, text string) {
		for _, line := range screen.Wrap(words.Clean(text), max(display.Width-2, 0)) {
			b.WriteString(prefix + line + "\n")
			prefix = "  "
		}
	}
	for _, kind := range resultStyles {
		for _, f := range e.shown(kind.result) {
			paragraph(display.Paint(kind.tone, kind.symbol)+" ", cmp.Or(f.summary, f.Text))
			if f.Do != "" {
				b.WriteString("    " + display.Paint(screen.Bold, words.Clean(f.Do)) + "\n")
			}
			if f.likewise != "" {
				paragraph("  ", f.likewise)
			}
		}
		if kind.result != ResultOK && e.Count(kind.result) > 0 && e.Count(ResultOK) > 0 {
			b.WriteString("\n")
		}
	}
	return b.String()
}

// shown returns the findings with result r that are not folded. The note on failing events comes
// first.
func (e *Examination) shown(r Result) (findings []Finding) {
	for _, f := range e.Findings {
		switch {
		case f.Result != r || f.folded:
		case f.Check == "events":
			findings = slices.Insert(findings, 0, f)
		default:
			findings = append(findings, f)
		}
	}
	return findings
}

// foldedTitles names each problem once, with failures first.
func foldedTitles(problems []view.Problem) string {
	var titles []string
	for _, p := range view.FailuresFirst(problems) {
		switch {
		case p.Repeats:
		case len(p.Others) > 0:
			titles = append(titles, fmt.Sprintf("%s, and %d more like it", p.Title, len(p.Others)))
		default:
			titles = append(titles, p.Title)
		}
	}
	return strings.Join(titles, "; ")
}
