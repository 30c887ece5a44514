package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Story formats a timeline of the event's aggregate as the subscriber saw it, one line for each
// step. An arrow marks the lines of the given event. Only nearby events are included.
func (h *History) Story(subscriber string, event int) string {
	const around = 8
	s := h.Subscribers[subscriber]
	aggregate := h.Events[event].Aggregate
	var events []int
	for n, e := range h.Events {
		if _, wanted := s.Wants[e.Type]; e.Aggregate == aggregate && wanted || n == event {
			events = append(events, n)
		}
	}
	i := slices.Index(events, event)
	events = events[max(0, i-around):min(len(events), i+around+1)]

	type line struct {
		Span
		event int
		text  string
	}
	var lines []line
	for _, n := range events {
		e := h.Events[n]
		lines = append(lines, line{e.Span, n, h.name(n) + " " + string(e.Fate)})
		if e.Archived != (Span{}) {
			lines = append(lines, line{e.Archived, n, h.name(n) + " archived"})
		}
	}
	for _, c := range s.Calls {
		if slices.Contains(events, c.Event) {
			lines = append(lines, line{c.Span, c.Event, fmt.Sprintf("  %s sent %s: %s; seen marked: %s", c.Worker, h.name(c.Event), c.Answer, seconds(c.Marked))})
		}
	}
	for _, r := range s.Replays {
		lines = append(lines, line{r.Span, NoEvent, "== replay"})
	}
	for eventType, deploy := range s.Added {
		text := fmt.Sprintf("== deploy adds type %s; ready at %s", eventType, seconds(s.Wants[eventType].From))
		lines = append(lines, line{deploy, NoEvent, text})
	}
	for _, f := range h.Faults {
		lines = append(lines, line{f.Span, NoEvent, strings.TrimSpace(fmt.Sprint("== ", f.Kind, " ", f.Worker))})
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(a.From, b.From) })

	var story strings.Builder
	fmt.Fprintf(&story, "%s in aggregate %d:\n", subscriber, aggregate)
	for _, l := range lines {
		arrow := " "
		if l.event == event {
			arrow = ">"
		}
		fmt.Fprintf(&story, "%s %7s %7s  %s\n", arrow, seconds(l.From), seconds(l.To), l.text)
	}
	return story.String()
}

func seconds(d time.Duration) string {
	if d == Never {
		return "never"
	}
	return fmt.Sprintf("%.3f", d.Seconds())
}
