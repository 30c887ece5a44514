package roster

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/periods"
)

var update = flag.Bool("update", false, "rewrite the results in testdata")

// programOf parses a release. testdata/1_adding_and_dropping.txt explains the notation.
func programOf(text string) *Program {
	p := &Program{}
	for field := range strings.FieldsSeq(text) {
		left, right, _ := strings.Cut(field, "=")
		names := strings.Split(left, "<")
		sub := Subscriber{Name: names[0], FormerNames: names[1:]}
		for subscription := range strings.SplitSeq(right, ",") {
			parts := strings.Split(subscription, "<")
			sub.Types = periods.Union(sub.Types, parts[:1])
			for _, giver := range parts[1:] {
				giver, isUnrelated := strings.CutPrefix(giver, "!")
				p.Declarations = append(p.Declarations, dispatch.Declaration{Giver: giver, Taker: sub.Name, EventType: parts[0], Unrelated: isUnrelated})
			}
		}
		p.Subscribers = append(p.Subscribers, sub)
	}
	return p
}

func describe(s periods.Set) string {
	return strings.TrimSuffix(strings.Join(s.Include, ",")+" except "+strings.Join(s.Exclude, ","), " except ")
}

// deploy returns the state after a release, and what has happened in words.
func deploy(s state, release string) (next state, lines []string, err error) {
	p := programOf(release)
	next, w, err := p.plan(s)
	if err != nil {
		return s, []string{"error: " + err.Error()}, err
	}
	say := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, period := range p.wantedPeriods(s, w) {
		added := period.Waiting().Without(s.find(period.Subscriber).waiting)
		say("as a standby, it makes %s wait for %s", describe(added), period.Subscriber)
	}
	for _, r := range w.renames {
		say("%s is renamed to %s", r.from, r.to)
	}
	for _, c := range w.crossings {
		say(map[verdict]string{
			undecided:  "%s does not move from %s to %s; the log asks whether it should",
			unrelated:  "%s does not move from %s to %s",
			declared:   "%s moves from %s to %s",
			remembered: "%s moves from %s to %s, because the roster remembers a move between them",
			assumed:    "%s moves from %s to %s; the log warns that this is undeclared",
		}[c.verdict], describe(c.types), c.giver, c.taker)
	}
	for _, c := range w.changes {
		switch {
		case c.empties() && c.after.waiting.IsEmpty():
			say("%s is unregistered", c.after.name)
			delete(next.records, c.after.name)
		case c.after.status == missing:
			say("%s is missing, and keeps %s", c.after.name, strings.Join(c.after.types, ","))
		}
		if caught := c.before.waiting.Within(c.after.activeTypes...); !caught.IsEmpty() {
			say("%s gets the events of %s that have waited", c.after.name, describe(caught))
		}
		if !c.after.waiting.IsEmpty() {
			say("%s waits for %s", describe(c.after.waiting), c.after.name)
		}
	}
	return next, lines, nil
}

// TestExamples plays the files in testdata. The indented lines are the results.
func TestExamples(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no examples")
	}
	for _, file := range files {
		want, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		var s state
		for line := range strings.Lines(string(want)) {
			if !strings.HasPrefix(line, " ") {
				got.WriteString(line)
			}
			verb, release, _ := strings.Cut(line, " ")
			if verb == "start" {
				s = state{records: map[string]record{}}
			}
			if verb == "start" || verb == "deploy" {
				var results []string
				s, results, _ = deploy(s, release)
				for _, result := range results {
					got.WriteString("    " + result + "\n")
				}
			}
		}
		if *update {
			err = os.WriteFile(file, []byte(got.String()), 0o644)
		}
		if err != nil || got.String() != string(want) {
			t.Errorf("%s differs (%v); see how with -args -update", file, err)
		}
	}
}

// Whatever the releases, a plan keeps its invariants, a second plan finds nothing to do, and a type
// that no release declares moves only between subscribers that have both named it.
func TestPlanOfAnyReleases(t *testing.T) {
	subscription := rapid.StringMatching(`(A|AB|B|A\*|\*B|\*A\*|\*)(<!?[a-e])?`)
	subscriber := rapid.Custom(func(t *rapid.T) string {
		return rapid.StringMatching(`(<[a-e])?=`).Draw(t, "former") + strings.Join(rapid.SliceOfN(subscription, 1, 3).Draw(t, "types"), ",")
	})
	rapid.Check(t, func(t *rapid.T) {
		s := state{records: map[string]record{}}
		for range 6 {
			drawn := rapid.MapOfN(rapid.StringMatching(`[a-e]`), subscriber, 1, 3).Draw(t, "release")
			var release string
			for _, name := range slices.Sorted(maps.Keys(drawn)) {
				release += " " + name + drawn[name]
			}
			p := programOf(release)
			if p.conflict(s) != nil {
				continue
			}
			next, w, err := p.plan(s)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range w.moves() {
				if m.verdict == assumed && strings.Contains(describe(m.types), "*") {
					t.Fatalf("%v moves through a wildcard", m)
				}
			}
			s = next
			_, again, err := p.plan(s)
			if err != nil || !again.isEmpty() && len(again.renames) == 0 { // A rename can bring further former names.
				t.Fatalf("a second plan has work: %+v, %v", again, err)
			}
		}
	})
}

// Patterns with several wildcards multiply when they are intersected, unless covered ones go.
func TestLinksStaySmall(t *testing.T) {
	s := state{records: map[string]record{}}
	for _, release := range []string{"a=X,*.a.*", "a=X b=Y,*.b.*<a", "a=X b=Y c=*.c.*<b", "a=X,*.a.*"} {
		s, _, _ = deploy(s, release)
	}
	if size := len(fmt.Sprint(s.find("a").links)); size == 0 || size > 2000 {
		t.Errorf("the links take %d bytes", size)
	}
}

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
			copied := all["taker"][1].failureFrom == "giver"
			if gets(g.progress, all["giver"][1]) || gets(k.progress, all["taker"][1]) != want || copied != (want && g.failed && !k.failed) {
				t.Errorf("giver %s, taker %s: %+v", giverState, takerState, all)
			}
		}
	}
}
