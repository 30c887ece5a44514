package roster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/db/eventsdb"
)

// programOf parses subscribers such as "ledger=Paid,Refund", or "books<ledger=Paid" for a rename.
func programOf(text string) *Program {
	var names []string
	var types [][]string
	former := make(map[string][]string)
	for _, field := range strings.Fields(text) {
		left, right, _ := strings.Cut(field, "=")
		all := strings.Split(left, "<")
		names = append(names, all[0])
		types = append(types, strings.Split(right, ","))
		former[all[0]] = all[1:]
	}
	return &Program{Subscribers: Subscribers("", names, types, former)}
}

// afterTakeover returns the rows of the program's own subscribers after it has taken over.
func afterTakeover(p *Program, s snapshot) (next snapshot) {
	for _, sub := range p.Subscribers {
		name, _, _ := p.storedAs(s, sub)
		row, _ := s.subscriber(name)
		row.FormerNames = append(row.FormerNames, name)
		lineage := p.lineage(p.plan(s), row, sub)
		next.subscribers = append(next.subscribers, eventsdb.RosterSubscribersRow{
			Name: sub.Name, Types: sub.Types, MovedTypes: lineage.MovedTypes, MovedExcept: lineage.MovedExcept, FormerNames: lineage.FormerNames,
		})
	}
	return next
}

func TestPlan(t *testing.T) {
	for releases, want := range map[string]string{
		"a=P | a=P,R":             "a standby awaits [R] for a",
		"a=P,R | a=P":             "{[R] []} waits for a",
		"a=P,R | a=P b=R":         "{[R] []} moves from a to b",
		"a=P,R | a=P b=R | a=P,R": "{[R] []} moves from b to a",
		"a=P b=R | a=P,R":         "a standby awaits [R] for a",
		"a=P b=R | a=R b=P":       "{[P] []} moves from a to b; {[R] []} moves from b to a",
		"a=P,R b=R | a=P b=R":     "{[R] []} waits for a",
		"a=P,R | a=P | a=P b=R":   "a standby awaits [R] for b",
		"a=P,R | a=P b=R | a=P,R b=R | a=P b=R | a=P,R": "a standby awaits [R] for a",
		"a=O* | a=OA b=OB":                "{[OB] []} moves from a to b; {[O*] [OA OB]} waits for a",
		"a=O*,P | a=P b=*Z":               "{[O*Z] []} moves from a to b; {[O*] [O*Z]} waits for a; a standby awaits [*Z] for b",
		"a=P | b=P":                       "a standby awaits [P] for b",
		"a=P | b<a=P":                     "a becomes b",
		"a=P | b<a=P,R":                   "a becomes b; a standby awaits [R] for a",
		"a=P | b<a=P | b=P | c<b=P | a=P": "c becomes a",
		"a=P | b<a=P | c<a=P":             "b becomes c",
		"a=P | b<a=P | a=R b=P | a=R":     "",
		"a=P,R | b<a=P c=R | a=P,R":       "b becomes a; {[R] []} moves from c to a",
		"a=P b=R | c<a<b=P,R | a=P b=R":   "c becomes a; {[R] []} moves from a to b",
	} {
		var s snapshot
		all := strings.Split(releases, "|")
		for _, text := range all[:len(all)-1] {
			s = afterTakeover(programOf(text), s)
		}
		p := programOf(all[len(all)-1])
		rel := p.plan(s)

		var got []string
		for _, r := range rel.renames {
			got = append(got, r.from+" becomes "+r.to)
		}
		for _, m := range rel.moves {
			got = append(got, fmt.Sprint(m.types, " moves from ", m.giver, " to ", m.taker))
		}
		for _, sub := range p.Subscribers {
			if waiting := rel.waiting(s, sub.Name, sub.Types); !waiting.IsEmpty() {
				got = append(got, fmt.Sprint(waiting, " waits for ", sub.Name))
			}
		}
		for _, period := range p.planPeriods(s) {
			got = append(got, fmt.Sprint("a standby awaits ", period.Awaited, " for ", period.Subscriber))
		}
		if text := strings.Join(got, "; "); text != want {
			t.Errorf("%s\n got: %s\nwant: %s", releases, text, want)
		}
	}
}

// TestReassign tries every pair of states that a giver and a taker can have for an event.
func TestReassign(t *testing.T) {
	types := []string{"R"}
	type row = eventsdb.StandingsRow
	states := map[string]struct {
		row
		before                   []string
		lacks, handled, replayed bool
	}{
		"skipped":        {},
		"not subscribed": {row: row{Unread: true}},
		"pending":        {row: row{Unread: true, TypesThen: types}, before: types, lacks: true},
		"queued":         {row: row{Owed: true}, lacks: true},
		"failed":         {row: row{Owed: true, Failed: true, TypesThen: types}, before: types, lacks: true},
		"replayed":       {row: row{Owed: true, TypesThen: types}, before: types, lacks: true, replayed: true},
		"handled":        {row: row{TypesThen: types}, handled: true},
		"committed":      {row: row{Unread: true, Receipt: true, TypesThen: types}, before: types, handled: true},
	}
	gets := func(s standing) bool {
		reads := s.Unread && len(s.marked) == 0 && len(s.after) > 0
		return reads || len(s.owed) > 0 || s.Owed && len(s.finished) == 0
	}
	for giverState, g := range states {
		for takerState, k := range states {
			g.EventType = "R"
			k.EventType = "R"
			giver := standing{g.row, &reassigned{party: party{name: "giver", before: g.before}}, g.replayed}
			taker := standing{k.row, &reassigned{party: party{before: k.before, after: types}}, k.replayed}
			reassign([]standing{giver}, []standing{taker})

			want := (g.lacks || k.lacks) && !g.handled && !k.handled || g.replayed || k.replayed
			copied := slices.Contains(taker.failures.Givers, "giver")
			if gets(giver) || gets(taker) != want || copied != (want && g.Failed && !k.Failed) {
				t.Errorf("giver %s, taker %s: %+v, %+v", giverState, takerState, *giver.reassigned, *taker.reassigned)
			}
		}
	}
}
