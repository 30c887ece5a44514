package status

import (
	"maps"
	"slices"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// maxUnfoldedSubscribers is the number of subscribers up to which a terminal lists them all.
const maxUnfoldedSubscribers = 10

// subscribersText returns the table of subscribers. On a terminal, a long table would scroll the
// problems away, so the subscribers without lag or failures get one line for each state.
func (s *statusReport) subscribersText(display screen.Screen) string {
	if display.Width == 0 {
		return display.Table(s.subscriberTable(s.Subscribers))
	}
	var troubled, paused, others []status.SubscriberStatus
	quiet := make(map[string][]status.SubscriberStatus)
	for _, sub := range s.Subscribers {
		switch {
		case sub.PausedAt != nil:
			paused = append(paused, sub)
		case hasOwnProblem(s.Overview, &sub):
			troubled = append(troubled, sub)
		case len(s.Subscribers) <= maxUnfoldedSubscribers || sub.Lacks != states.Number{} || sub.Calls.Failed.Now() > 0:
			others = append(others, sub)
		default:
			state, _ := sub.State(s.At)
			quiet[state] = append(quiet[state], sub)
		}
	}

	var folded strings.Builder
	for _, state := range slices.Sorted(maps.Keys(quiet)) {
		if len(quiet[state]) < view.FoldFrom {
			others = append(others, quiet[state]...)
			continue
		}
		count := screen.Count(len(quiet[state]), "subscriber")
		folded.WriteString(wrapParagraph(display, 0, count+" without lag: "+state+" (-o wide lists them)"))
	}
	listed := slices.Concat(troubled, paused, others)
	if len(listed) == 0 {
		return folded.String()
	}
	return display.Table(s.subscriberTable(listed)) + folded.String()
}

// hasOwnProblem reports whether something is wrong with sub itself, and not only with its group.
func hasOwnProblem(o *status.Overview, sub *status.SubscriberStatus) bool {
	return sub.Failing > 0 || sub.Dead > 0 || slices.ContainsFunc(o.Problems, func(p status.Problem) bool {
		return p.Subscriber == sub.Name && p.Kind != status.ProblemStarting
	})
}

func (s *statusReport) subscriberTable(subscribers []status.SubscriberStatus) screen.Table {
	t := screen.Table{Columns: []screen.Column{
		{Title: "SUBSCRIBER", MinWidth: 12, CutMiddle: true, Distinct: true},
		{Title: "STATE"},
		{Title: "LAG", AlignRight: true},
		{Title: "CALLS/MIN", AlignRight: true, DropPriority: 1},
		{Title: "FAILED/MIN", AlignRight: true, DropPriority: 2},
		{Title: "P95", AlignRight: true, DropPriority: 3},
	}}

	for _, sub := range subscribers {
		state, verdict := sub.State(s.At)
		took := ""
		if sub.Took95 > 0 {
			took = screen.Duration(sub.Took95)
		}
		t.Rows = append(t.Rows, []screen.Cell{
			{Text: sub.Name, Whole: hasOwnProblem(s.Overview, &sub)},
			{Text: state, Tone: verdictTones[verdict]},
			{Text: sub.Lacks.String()},
			{Text: words.Count(int64(sub.Calls.All.Now()))},
			{Text: words.Count(int64(sub.Calls.Failed.Now()))},
			{Text: took},
		})
	}
	return t
}
