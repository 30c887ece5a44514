package change

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// stillSent returns a line for each kind of event that matches the filter of a pass, but that the
// pass does not stop. Each line says how to stop those events.
func stillSent(ctx context.Context, conn *pgx.Conn, s *selection) (text string, err error) {
	if len(s.ids) > 0 || s.states[0] == states.InReplay {
		return "", nil
	}
	for _, note := range []func(context.Context, *pgx.Conn, *selection) (string, error){otherStatesNote, deadLettersNote, scheduledNote, deliveredNote} {
		line, err := note(ctx, conn, s)
		if err != nil {
			return "", err
		}
		text += line
	}
	return text, nil
}

// otherStatesNote names the other states in which undelivered events match.
func otherStatesNote(ctx context.Context, conn *pgx.Conn, s *selection) (string, error) {
	chosen := s.states[0]
	if chosen == states.Unpublished || chosen == states.All {
		return "", nil
	}
	var others []states.State
	for _, state := range []states.State{states.Pending, states.Held, states.Retrying} {
		f := s.filter
		f.State = state
		// Only a failure has an error, and the search would read the whole backlog.
		if state == chosen || f.ErrorContains != "" && state != states.Retrying {
			continue
		}
		found, err := inspect.HasUndelivered(ctx, conn, f)
		if found && chosen == states.Waiting && state == states.Pending { // Pending includes Waiting.
			var pending []states.Part
			pending, err = inspect.FindUndelivered(ctx, conn, f)
			found = slices.ContainsFunc(pending, func(part states.Part) bool {
				_, selected := slices.BinarySearchFunc(s.parts, part, states.CompareParts)
				return !selected
			})
		}
		if err != nil {
			return "", err
		}
		if found {
			others = append(others, state)
		}
	}
	if len(others) == 0 {
		return "", nil
	}
	return fmt.Sprintf("Matching events that are %s will still be sent: --state unpublished includes them.\n", events.JoinStates(others)), nil
}

// deadLettersNote counts the ordinary dead letters that match a withdrawal.
func deadLettersNote(ctx context.Context, conn *pgx.Conn, s *selection) (string, error) {
	if !s.withdraws || s.states[0] == states.Dead || s.states[0] == states.All {
		return "", nil
	}
	f := s.filter
	f.State = states.Dead
	dead, err := inspect.Find(ctx, conn, f)
	selected := make(map[states.Part]bool, len(s.parts))
	for _, part := range s.parts {
		selected[part] = true
	}
	dead = slices.DeleteFunc(dead, func(part states.Part) bool { return selected[part] })
	if err != nil || len(dead) == 0 {
		return "", err
	}
	return fmt.Sprintf("A retry would still send %s: --state dead withdraws those.\n", screen.Count(len(dead), "matching dead letter")), nil
}

// deliveredNote names the matches of a withdrawal that subscribers have already received.
func deliveredNote(ctx context.Context, conn *pgx.Conn, s *selection) (string, error) {
	if !s.withdraws || s.states[0] == states.All || s.filter.ErrorContains != "" {
		return "", nil
	}
	parts, complete, err := inspect.FindDelivered(ctx, conn, s.filter, len(s.parts))
	if err != nil || len(parts) == 0 {
		return "", err
	}
	idsOf := make(map[string][]int64)
	for _, part := range states.SortedParts(parts) {
		idsOf[part.Subscriber] = append(idsOf[part.Subscriber], part.Event)
	}
	n := states.Number{N: int64(len(states.EventIDs(parts))), AtLeast: !complete}
	text := "Already delivered: " + n.Of("matching event") + ". A replay would send them again: --state all prevents that.\n"
	for _, name := range slices.Sorted(maps.Keys(idsOf)) {
		const limit = 10
		ids := idsOf[name]
		list := strings.Trim(fmt.Sprint(ids[:min(limit, len(ids))]), "[]")
		if len(ids) > limit {
			list += " …"
		}
		text += fmt.Sprintf("  %s got %s: %s\n", words.Clean(name), screen.Count(len(ids), "event"), list)
	}
	return text, nil
}

// maxNamedKeys limits the keys in the command that cancels scheduled events.
const maxNamedKeys = 100

// scheduledNote counts the scheduled events that will match once they are due.
func scheduledNote(ctx context.Context, conn *pgx.Conn, s *selection) (string, error) {
	f := s.filter
	isSpecific := f.EventType != "" || f.Aggregate() != ""
	if f.ErrorContains != "" || f.OlderThan > 0 || !isSpecific && !s.withdraws {
		return "", nil
	}
	keys, err := inspect.FindScheduled(ctx, conn, f)
	if err != nil || len(keys) == 0 {
		return "", err
	}
	text := screen.Count(len(keys), "matching scheduled event") + " will still be sent when due, and may include good ones. "
	if !isSpecific {
		return text + "`outbox scheduled list` shows them, and `outbox scheduled cancel KEY` cancels one.\n", nil
	}
	which := "them"
	if len(keys) > maxNamedKeys {
		which = fmt.Sprintf("the first %d", maxNamedKeys)
		keys = keys[:maxNamedKeys]
	}
	return text + fmt.Sprintf("To cancel %s for all subscribers: `outbox scheduled cancel %s`\n", which, words.Clean(words.ShellArgument(keys...))), nil
}
