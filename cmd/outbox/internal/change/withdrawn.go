package change

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// maxSkipped is the number of skipped events at which a command stops counting them. Counting that
// many takes about as long as the rest of a dry run.
const maxSkipped = 3_000

// noteWithdrawn adds the withdrawn dead letters that match f to s.skipped.
func (s *selection) noteWithdrawn(ctx context.Context, conn *pgx.Conn, f inspect.Filter) error {
	withdrawn, err := inspect.FindWithdrawn(ctx, conn, f, maxSkipped)
	maps.Copy(s.skipped, withdrawn)
	return err
}

// ReplayNote is [skippedLines] for the deliveries that a replay skips.
func ReplayNote(ctx context.Context, conn *pgx.Conn, subscriber string, skipped []states.Part) (string, error) {
	withdrawn, err := inspect.FindWithdrawals(ctx, conn, skipped[:min(maxSkipped, len(skipped))])
	return skippedLines(withdrawn, inspect.Filter{Subscriber: subscriber}, "replay"), err
}

// findOfAction returns the deliveries in f.State that s.action has stopped. A retry gets the dead
// letters back, and a resend the others. Each adds what it leaves to s.skipped.
func (s *selection) findOfAction(ctx context.Context, conn *pgx.Conn, f inspect.Filter) (parts []states.Part, err error) {
	if f.State == states.Retrying {
		return nil, nil
	}
	stopped, err := inspect.FindStopped(ctx, conn, s.action.UUID, f)
	if err != nil {
		return nil, err
	}
	resends := f.State == states.Published
	for part, w := range stopped {
		switch {
		case w.Barred && !w.DeadLetter:
			if resends {
				s.barred = append(s.barred, part)
			}
		case w.DeadLetter != resends:
			parts = append(parts, part)
		case s.sends:
			s.skipped[part] = w
		}
	}
	if !resends {
		return parts, nil
	}

	receivers, err := actions.FindReceivers(ctx, conn, states.EventIDs(parts), "")
	s.receivers = slices.DeleteFunc(receivers, func(part states.Part) bool {
		isStopped := stopped[part].Discarded || stopped[states.Part{Event: part.Event}].Action != uuid.Nil
		return !isStopped || f.Subscriber != "" && f.Subscriber != part.Subscriber
	})
	return wholeEvents(states.EventIDs(slices.Concat(s.receivers, s.barred))), err
}

// skippedLines returns the lines that count skipped deliveries, with the commands that send them. f
// and verb describe the command that has skipped them.
func skippedLines(skipped inspect.Withdrawals, f inspect.Filter, verb string) string {
	if len(skipped) == 0 {
		return ""
	}
	counts := make(map[string]int)
	for _, w := range skipped {
		command := "outbox dead retry"
		switch {
		case verb == "discard":
			command = "outbox dead discard"
		case !w.DeadLetter:
			command = "outbox events resend"
		}
		command += " --action " + w.Action.String() + words.Flag("type", f.EventType) +
			words.Flag("aggregate", f.Aggregate()) + words.Flag("subscriber", f.Subscriber)
		command = "`" + command + "`"
		if w.Barred && !w.DeadLetter {
			command += ", and then this command again"
		}
		counts[command]++
	}
	commands := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})

	const limit = 5
	var b strings.Builder
	fmt.Fprintf(&b, "skipping %s; to include them:\n", states.Number{N: int64(len(skipped)), AtLeast: len(skipped) >= maxSkipped}.Of("withdrawn event"))
	for _, command := range commands[:min(limit, len(commands))] {
		fmt.Fprintf(&b, "  %s: %s\n", screen.Count(counts[command], "event"), words.Clean(command))
	}
	if more := len(commands) - limit; more > 0 {
		fmt.Fprintf(&b, "  and %s\n", screen.Count(more, "more withdrawal"))
	}
	return b.String()
}
