package tail

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/sink/cloudevent"
)

// cloudEvents returns a format with one JSON object per line.
func cloudEvents(source string) func([]sight) []byte {
	return func(lines []sight) (text []byte) {
		for _, s := range lines {
			text = append(cloudevent.Append(text, source, s.event), '\n')
		}
		return text
	}
}

// tailLines is a format for people. Its columns grow with their longest value so far.
type tailLines struct {
	screen   func() screen.Screen
	id, kind int // widths of columns
}

func (l *tailLines) format(lines []sight) []byte {
	const longestKind = 24 // on a terminal
	place := l.screen()
	for _, s := range lines {
		l.id = max(l.id, len(fmt.Sprint(s.row.ID)))
		l.kind = max(l.kind, screen.Width(words.Clean(s.row.EventType)))
	}
	if place.Width > 0 {
		l.kind = min(l.kind, longestKind)
	}
	var text strings.Builder
	for _, s := range lines {
		text.WriteString(l.line(place, s) + "\n")
	}
	return []byte(text.String())
}

// line returns the time, the id, the state, how long that took, the type, and what else has room.
func (l *tailLines) line(place screen.Screen, s sight) string {
	at := cmp.Or(s.at, s.row.OccurredAt)
	took := ""
	clock := screen.RFC3339(&at)
	if place.Width > 0 {
		clock = at.UTC().Format("15:04:05")
	}
	switch {
	case s.row.OccurredAt.IsZero():
		clock = "infinity"
	case s.row.State == admin.Published && s.row.PublishedAt != nil:
		took = screen.Short(max(0, s.row.PublishedAt.Sub(s.row.OccurredAt)))
	case s.row.State == admin.Retrying && place.Width > 0:
		took = screen.Until(time.Now(), s.row.NextRetryAt)
	}
	if took == "" && place.Width == 0 {
		took = "-"
	}
	kind := screen.Cut(words.Clean(s.row.EventType), cmp.Or(min(l.kind, place.Width), l.kind), true)
	begin := fmt.Sprintf("%s  %-*d  ", clock, l.id, s.row.ID)
	state := fmt.Sprintf("%-9s", s.row.State)
	rest := fmt.Sprintf("  %-6s  %s%s", took, kind, strings.Repeat(" ", l.kind-screen.Width(kind)))
	aggregate := "  " + words.Clean(s.row.Aggregate())
	about := ""
	switch {
	case s.row.State == admin.Retrying || s.row.State == admin.Dead:
		about = errtext.Answer(s.row.LastError)
	case s.event != nil:
		about = string(s.event.Data)
	}
	if whose := s.whose(); whose != "" {
		about = strings.TrimSuffix(whose+": "+about, ": ")
	}
	about = words.Clean(about)
	if place.Width > 0 {
		const leastAbout = 40
		room := place.Width - screen.Width(begin+state+rest) - 2
		if left := room - screen.Width(aggregate); left >= min(leastAbout, screen.Width(about)) {
			rest = rest + aggregate
			room = left
		}
		about = screen.Cut(about, room, false)
	} else {
		rest += aggregate
	}
	return strings.TrimRight(begin+place.Paint(events.StateTone(s.row.State), state)+rest+"  "+about, " ")
}
