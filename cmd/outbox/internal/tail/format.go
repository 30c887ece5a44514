package tail

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/sink/cloudevent"
)

// cloudEvents returns a format with one JSON object per line.
func cloudEvents(source string) func([]stateLine) []byte {
	return func(lines []stateLine) (text []byte) {
		for _, s := range lines {
			text = append(cloudevent.Append(text, source, s.event), '\n')
		}
		return text
	}
}

// textFormat is the text output. Each column grows to its longest value so far.
type textFormat struct {
	screen             func() screen.Screen
	idWidth, typeWidth int
}

// maxTypeColumn is the width to which a terminal pads types. A longer type displaces the data.
const maxTypeColumn = 24

func (l *textFormat) format(lines []stateLine) []byte {
	display := l.screen()
	for _, s := range lines {
		l.idWidth = max(l.idWidth, len(fmt.Sprint(s.row.ID)))
		l.typeWidth = max(l.typeWidth, screen.Width(words.Clean(s.row.EventType)))
	}
	if display.Width > 0 {
		l.typeWidth = min(l.typeWidth, maxTypeColumn)
	}
	var text strings.Builder
	for _, s := range lines {
		text.WriteString(l.line(display, s) + "\n")
	}
	return []byte(text.String())
}

// line formats the time, id, state, latency and type. The aggregate and the error or data follow if
// they fit. A failure moves below the line if it would be cut beyond recognition.
func (l *textFormat) line(display screen.Screen, s stateLine) string {
	at := cmp.Or(s.at, s.row.OccurredAt)
	took := ""
	clock := screen.RFC3339(&at)
	if display.Width > 0 {
		clock = at.UTC().Format("15:04:05 UTC")
	}

	switch {
	case s.row.OccurredAt.IsZero():
		clock = "infinity"
	case s.row.State == states.Published && s.row.PublishedAt != nil:
		took = screen.Duration(max(0, s.row.PublishedAt.Sub(s.row.OccurredAt)))
	case s.row.State == states.Retrying && display.Width > 0:
		took = screen.Until(time.Now(), s.row.NextRetryAt)
	}

	if took == "" && display.Width == 0 {
		took = "-"
	}
	prefix := fmt.Sprintf("%s  %-*d  ", clock, l.idWidth, s.row.ID)
	state := fmt.Sprintf("%-9s", s.row.State)
	rest := fmt.Sprintf("  %-6s  ", took)
	eventType := words.Clean(s.row.EventType)
	if display.Width > 0 {
		eventType = screen.ShortType(eventType, max(maxTypeColumn, display.Width-screen.Width(prefix+state+rest)))
	}
	rest += eventType + strings.Repeat(" ", max(0, l.typeWidth-screen.Width(eventType)))
	aggregate := "  " + words.Clean(s.row.Aggregate())
	detail := ""
	failed := s.row.State == states.Retrying || s.row.State == states.Dead
	switch {
	case failed:
		detail = errtext.WithoutBrokerAddress(s.row.LastError)
	case s.event != nil:
		detail = string(s.event.Data)
	}

	detail = words.Clean(detail)
	reason := detail
	names := words.Clean(s.subscriberNames())
	if names != "" {
		detail = strings.TrimSuffix(names+": "+detail, ": ")
	}
	below := ""
	if display.Width > 0 {
		const minDetailWidth = 40
		available := display.Width - screen.Width(prefix+state+rest) - 2
		if left := available - screen.Width(aggregate); left >= min(minDetailWidth, screen.Width(detail)) {
			rest += aggregate
			available = left
		}
		if lost := screen.Width(detail) - available; failed && lost > screen.Width(reason)/2 {
			below = failureLines(names, reason, display.Width)
			detail = ""
		}
		detail = screen.Cut(detail, available, false)
	} else {
		rest += aggregate
	}
	return strings.TrimRight(prefix+display.Paint(events.StateTone(s.row.State), state)+rest+"  "+detail, " ") + below
}

// failureLines returns indented lines with the subscribers' whole names, and one with their error.
// Each line begins with a line break.
func failureLines(names, reason string, width int) string {
	const indent = "    "
	width -= len(indent)
	var b strings.Builder
	for _, line := range append(screen.Wrap(names, width), screen.ShortError(reason, width)) {
		if line != "" {
			b.WriteString("\n" + indent + line)
		}
	}
	return b.String()
}
