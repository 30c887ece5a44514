package change

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// narrow returns those of the deliveries that a filter has found to which the command applies. With
// --action, those are the deliveries of that action. Otherwise a command that sends events skips
// the withdrawn ones. It adds the withdrawn deliveries that it leaves out to s.skipped.
func (s *selection) narrow(ctx context.Context, conn *pgx.Conn, found []states.Part) ([]states.Part, error) {
	if s.action.Valid {
		return s.narrowToAction(ctx, conn, found)
	}
	if !s.sends {
		return found, nil
	}
	withdrawn, err := inspect.FindWithdrawals(ctx, conn, found)
	maps.Copy(s.skipped, withdrawn)
	return slices.DeleteFunc(found, func(part states.Part) bool { return hasKey(withdrawn, part) }), err
}

func (s *selection) narrowToAction(ctx context.Context, conn *pgx.Conn, found []states.Part) ([]states.Part, error) {
	changed, err := inspect.PartsOfAction(ctx, conn, s.action.UUID)
	if err != nil {
		return nil, err
	}
	withdrawn, err := inspect.FindWithdrawals(ctx, conn, changed)
	if err != nil {
		return nil, err
	}

	// A retry gets the dead letters back, and a resend the others. Each names what it leaves.
	resends := s.states[0] == states.Published
	selected := make(map[states.Part]bool, len(changed))
	for _, part := range changed {
		selected[part] = !resends || hasKey(withdrawn, part)
	}
	isFound := make(map[states.Part]bool, len(found))
	for _, part := range found {
		isFound[part] = true
	}
	for part, w := range withdrawn {
		ofSubscriber := s.filter.Subscriber == "" || s.filter.Subscriber == part.Subscriber
		if s.sends && ofSubscriber && w.DeadLetter == resends && !isFound[part] {
			s.skipped[part] = w
		}
	}
	return slices.DeleteFunc(found, func(part states.Part) bool { return !selected[part] }), nil
}

func hasKey[K comparable, V any](m map[K]V, key K) bool {
	_, has := m[key]
	return has
}

// SkippedNote returns the lines that count skipped deliveries, with the commands that send them. f
// is the filter of the command that has skipped them.
func SkippedNote(skipped map[states.Part]reasons.Withdrawal, f inspect.Filter) string {
	if len(skipped) == 0 {
		return ""
	}
	counts := make(map[string]int)
	for _, w := range skipped {
		command := "outbox dead retry"
		if !w.DeadLetter {
			command = "outbox events resend"
		}
		command += " --action " + w.Action.String() + words.Flag("type", f.EventType) +
			words.Flag("aggregate", f.Aggregate()) + words.Flag("subscriber", f.Subscriber)
		counts[command]++
	}
	commands := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})

	const limit = 5
	var b strings.Builder
	fmt.Fprintf(&b, "skipping %s; to include them:\n", screen.Count(len(skipped), "withdrawn event"))
	for _, command := range commands[:min(limit, len(commands))] {
		fmt.Fprintf(&b, "  %s: `%s`\n", screen.Count(counts[command], "event"), words.Clean(command))
	}
	if more := len(commands) - limit; more > 0 {
		fmt.Fprintf(&b, "  and %s\n", screen.Count(more, "more withdrawal"))
	}
	return b.String()
}
