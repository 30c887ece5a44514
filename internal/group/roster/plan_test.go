package roster

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/group/periods"
)

var update = flag.Bool("update", false, "rewrite the results in testdata")

// programOf parses a release. testdata/1_adding_and_dropping.txt explains the notation.
func programOf(group, text string) *Program {
	p := &Program{Group: group}
	for field := range strings.FieldsSeq(text) {
		left, right, _ := strings.Cut(field, "=")
		names := strings.Split(left, "<")
		var types []string
		for subscription := range strings.SplitSeq(right, ",") {
			parts := strings.Split(subscription, "<")
			types = append(types, parts[0])
			for _, giver := range parts[1:] {
				giver, isUnrelated := strings.CutPrefix(giver, "!")
				d := dispatch.Declaration{Giver: giver, Taker: names[0], EventType: parts[0], Unrelated: isUnrelated}
				p.Declarations = append(p.Declarations, d)
			}
		}
		formerNames := map[string][]string{names[0]: names[1:]}
		p.Subscribers = append(p.Subscribers, Subscribers(group, names[:1], [][]string{types}, formerNames)...)
	}
	return p
}

// planOf returns the plan of the last of a group's releases, which are separated by semicolons.
func planOf(t *testing.T, group, releases string) (next state, w work) {
	t.Helper()
	next = state{group: group, records: map[string]record{}}
	for release := range strings.SplitSeq(releases, ";") {
		var err error
		next, w, err = programOf(group, release).plan(next)
		if err != nil {
			t.Fatalf("plan of %q: %v", release, err)
		}
	}
	return next, w
}

func describe(s periods.Set) string {
	return strings.TrimSuffix(strings.Join(s.Include, ",")+" except "+strings.Join(s.Exclude, ","), " except ")
}

// deploy returns the state after a release, and what has happened in words.
func deploy(s state, release string) (next state, lines []string, err error) {
	p := programOf(unnamed, release)
	next, w, err := p.plan(s)
	if err != nil {
		cause, _, _ := strings.Cut(err.Error(), ", so both could")
		return s, []string{"error: " + cause}, err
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
			unstated:   "%s does not move from %s to %s, without a declaration",
			unrelated:  "%s does not move from %s to %s",
			declared:   "%s moves from %s to %s",
			remembered: "%s moves from %s to %s, because the roster remembers a move between them",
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
					if verb == "start" && strings.HasPrefix(result, "as a standby") {
						continue // A first version has nobody to stand by for.
					}
					got.WriteString("    " + result + "\n")
				}
			}
		}
		if *update {
			if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		const end = "(the end of the file)"
		wantLines := strings.Split(string(want)+end, "\n")
		for i, line := range strings.Split(got.String()+end, "\n") {
			if line != wantLines[i] {
				t.Errorf("%s:%d: got %q, want %q; -args -update writes all results to the file", file, i+1, line, wantLines[i])
				break
			}
		}
	}
}

// Whatever the releases, a plan keeps its invariants, a second plan finds nothing to do, and every
// earlier release can return. A release is refused only if a type crosses, and then starts once it
// declares what the error asks for.
func TestPlanOfAnyReleases(t *testing.T) {
	subscription := rapid.StringMatching(`(A|AB|B|A\*|\*B|\*A\*|\*)(<!?[a-e])?`)
	subscriber := rapid.Custom(func(t *rapid.T) string {
		return rapid.StringMatching(`(<[a-e])?=`).Draw(t, "former") + strings.Join(rapid.SliceOfN(subscription, 1, 3).Draw(t, "types"), ",")
	})
	rapid.Check(t, func(t *rapid.T) {
		s := state{records: map[string]record{}}
		var earlier []*Program
		for range 6 {
			drawn := rapid.MapOfN(rapid.StringMatching(`[a-e]`), subscriber, 1, 3).Draw(t, "release")
			var release string
			for _, name := range slices.Sorted(maps.Keys(drawn)) {
				release += " " + name + drawn[name]
			}
			p := programOf(unnamed, release)
			if p.conflict(s) != nil {
				continue
			}
			before := fmt.Sprint(s)
			next, w := planWithAdvice(t, p, s)
			if after := fmt.Sprint(s); after != before {
				t.Fatalf("the given state has become %s, want %s: a plan has no side effects", after, before)
			}
			if !slices.Contains(s.versions, next.version()) {
				checkNoSilentCrossing(t, w)
			}
			s = next
			_, again, err := p.plan(s)
			if err != nil || !again.isEmpty() && len(again.renames) == 0 { // A rename can bring further former names.
				t.Fatalf("a second plan has work: %+v, %v", again, err)
			}
			for _, old := range earlier {
				if _, _, err := old.plan(s); err != nil {
					t.Fatalf("the rollback to %+v fails: %v", old, err)
				}
			}
			earlier = append(earlier, p)
		}
	})
}

var refusal = regexp.MustCompile(`^this deploy takes .* from "(.)" and gives it to "(.)"`)

// planWithAdvice declares two subscribers unrelated whenever the plan asks about them.
func planWithAdvice(t *rapid.T, p *Program, s state) (state, work) {
	advised := map[string]bool{}
	for {
		next, w, err := p.plan(s)
		if err == nil {
			return next, w
		}
		asked := refusal.FindStringSubmatch(err.Error())
		if asked == nil || advised[asked[1]+asked[2]] {
			t.Fatalf("the plan fails, and its advice does not help: %v", err)
		}
		advised[asked[1]+asked[2]] = true
		for _, eventType := range p.Subscribers[slices.Index(p.Names(), asked[2])].Types {
			p.Declarations = append(p.Declarations, dispatch.Declaration{Giver: asked[1], Taker: asked[2], EventType: eventType, Unrelated: true})
		}
	}
}

// checkNoSilentCrossing checks single types, without the algebra of sets that the plan uses.
func checkNoSilentCrossing(t *rapid.T, w work) {
	for _, eventType := range []string{"A", "AB", "B", "AX", "XB", "XAX", "X"} {
		has := func(r record) bool { return periods.Matches(r.activeTypes, eventType) }
		for _, giver := range w.changes.where(func(c change) bool { return has(c.before) && !has(c.after) }) {
			for _, taker := range w.changes.where(func(c change) bool { return !has(c.before) && has(c.after) }) {
				explains := func(c crossing) bool {
					from := c.giver == giver.after.name
					to := c.taker == taker.after.name
					return c.types.Has(eventType) && (from && to && c.verdict == unrelated || (from || to) && c.isMove())
				}
				if !slices.ContainsFunc(w.crossings, explains) {
					t.Fatalf("%s goes from %s to %s, and nothing says why: %+v", eventType, giver.after.name, taker.after.name, w.crossings)
				}
			}
		}
	}
}

// A later release must recognise the versions that this one has stored.
func TestVersionsAreStable(t *testing.T) {
	next, _ := planOf(t, named, "a=P; a=P b=R*,é")
	if want := []string{"4adf43bb81145bbe", "f828e558a20e2039"}; !slices.Equal(next.versions, want) {
		t.Errorf("versions = %q, want %q", next.versions, want)
	}
}

// Patterns with several wildcards multiply when they are intersected, unless covered ones go.
func TestLinksStaySmall(t *testing.T) {
	s := state{records: map[string]record{}}
	for _, release := range []string{"a=X,*.a.*", "a=X b=Y,*.b.*<a", "a=X b=Y c=*.c.*<b", "a=X,*.a.*"} {
		s, _, _ = deploy(s, release)
	}
	links := s.find("a").links
	if len(links) == 0 {
		t.Error("a has no links, want those of the types that have moved back")
	}
	if size := len(fmt.Sprint(links)); size > 2000 {
		t.Errorf("the links take %d bytes, want at most 2000", size)
	}
}

// An event of a known type is not reported as having no subscriber.
func TestKnownTypes(t *testing.T) {
	next, _ := planOf(t, named, "a=A,B b=C,D; a=A b=C; b<a=A,C,E")
	if got, want := next.find("shop/b").knownTypes, strings.Fields("A B C D E"); !slices.Equal(got, want) {
		t.Errorf("known types = %v, want %v: all that either of the merged subscribers has had", got, want)
	}
}
