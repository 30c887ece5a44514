package events

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// distinctStates are the states that together cover all events.
var distinctStates = []states.State{states.Pending, states.Held, states.Retrying, states.Dead, states.Published}

// NoMatchHint explains why f has matched no event in the searched states. It also returns the
// other states in which f matches one of the newest events. The result only serves a hint, so a
// failed search counts as no match.
func NoMatchHint(ctx context.Context, conn *pgx.Conn, f inspect.Filter, searched ...states.State) (hint string, others []states.State) {
	f.State = ""
	if f == (inspect.Filter{}) {
		return "", nil
	}
	for _, state := range distinctStates {
		if slices.Contains(searched, state) {
			continue
		}
		if f.ErrorContains != "" && (state == states.Pending || state == states.Held) {
			continue // These have no error, and the search would read the whole backlog.
		}
		f.State = state
		found, err := inspect.List(ctx, conn, f, states.Page{Limit: 1, Newest: true})
		if err == nil && len(found.Events) > 0 {
			others = append(others, state)
		}
	}
	if len(others) > 0 {
		return "the filter matches events that are " + JoinStates(others), others
	}
	return typeHint(f.EventType), nil
}

// typeHint returns a hint if eventType has the syntax of --sink-types, or another pattern's.
func typeHint(eventType string) string {
	if !strings.ContainsAny(eventType, "*%?,| ") {
		return ""
	}
	return "--type takes one exact name, not a pattern or a list: run the command once for each type"
}

func JoinStates(list []states.State) string {
	var names []string
	for _, state := range list {
		names = append(names, string(state))
	}
	if n := len(names); n > 3 {
		return strings.Join(names[:n-1], ", ") + " or " + names[n-1]
	}
	return strings.Join(names, " or ")
}
