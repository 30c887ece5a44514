package roster

import (
	"testing"

	"github.com/outbox/outbox/internal/group/periods"
)

// TestReassign tries every pair of states that a giver and a taker can have for an event.
func TestReassign(t *testing.T) {
	states := map[string]struct {
		progress
		pending, handled bool
	}{
		"skipped":        {},
		"not subscribed": {progress: progress{unread: true}},
		"pending":        {progress: progress{unread: true, subscribed: true, readsBefore: true}, pending: true},
		"queued":         {progress: progress{owed: true}, pending: true},
		"failed":         {progress: progress{owed: true, failed: true, subscribed: true, readsBefore: true}, pending: true},
		"replayed":       {progress: progress{owed: true, replayed: true, subscribed: true, readsBefore: true}, pending: true},
		"handled":        {progress: progress{subscribed: true}, handled: true},
		"handled lately": {progress: progress{subscribed: true, readsBefore: true}, handled: true},
		"committed":      {progress: progress{unread: true, receipt: true, subscribed: true, readsBefore: true}, handled: true},
	}
	gets := func(p progress, e edit) bool {
		return p.unread && !e.mark && p.readsNow || e.owe || p.owed && !e.finish
	}
	list := moves{{"giver", "taker", periods.NewSet([]string{"R"}, nil), declared}}
	for giverState, g := range states {
		for takerState, k := range states {
			g.subscriber = "giver"
			k.readsNow = true
			all := list.reassign(map[int64]movingEvent{1: {"R", map[string]progress{"giver": g.progress, "taker": k.progress}}}, false)

			want := (g.pending || k.pending) && !g.handled && !k.handled || g.replayed || k.replayed
			pair := "giver " + giverState + ", taker " + takerState
			if gets(g.progress, all["giver"][1]) {
				t.Errorf("%s: the giver keeps the event, want it to give all events of the type up", pair)
			}
			if got := gets(k.progress, all["taker"][1]); got != want {
				t.Errorf("%s: the taker gets the event = %t, want %t: only a replay repeats a handled event", pair, got, want)
			}
			wantCopy := want && g.failed && !k.failed
			if got := all["taker"][1].failureFrom == "giver"; got != wantCopy {
				t.Errorf("%s: the failure is copied = %t, want %t: it moves unless the taker has its own", pair, got, wantCopy)
			}
		}
	}
}

// A later move reads in the history which of the two has handled an event.
func TestHistoryOfReassignedEvent(t *testing.T) {
	pending := progress{unread: true, subscribed: true, readsBefore: true}
	handled := progress{subscribed: true}
	tests := []struct {
		name                 string
		merge                bool
		giver, taker         progress
		wantGiver, wantTaker edit
	}{
		{name: "a giver cedes a pending event", giver: pending, wantGiver: edit{mark: true, ceded: true}, wantTaker: edit{owe: true}},
		{name: "a taker cedes what the giver has handled", giver: handled, taker: pending, wantTaker: edit{mark: true, ceded: true}},
		{name: "a merge inherits a success", merge: true, giver: handled, taker: pending, wantTaker: edit{mark: true, inherited: true}},
		{name: "a success of its own needs no note", merge: true, giver: handled, taker: handled},
		{name: "an event that both have skipped is no success", merge: true},
		{
			name:      "a committed replay is not repeated",
			giver:     progress{owed: true, replayed: true, receipt: true, subscribed: true},
			wantGiver: edit{finish: true},
		},
		{name: "a receipt proves a success", giver: progress{receipt: true}, wantGiver: edit{finish: true, inherited: true}},
	}
	list := moves{{"giver", "taker", periods.NewSet([]string{"R"}, nil), declared}}
	for _, test := range tests {
		test.giver.subscriber = "giver"
		e := movingEvent{"R", map[string]progress{"giver": test.giver, "taker": test.taker}}
		all := list.reassign(map[int64]movingEvent{1: e}, test.merge)
		for name, want := range map[string]edit{"giver": test.wantGiver, "taker": test.wantTaker} {
			if got := all[name][1]; got != want {
				t.Errorf("edit of the %s = %+v, want %+v: %s", name, got, want, test.name)
			}
		}
	}
}
