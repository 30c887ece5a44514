package periods

import (
	"testing"

	"pgregory.net/rapid"
)

// allTypes returns every type of up to n letters. No pattern has the letter c.
func allTypes(n int) []string {
	types := []string{""}
	for i := 0; len([]rune(types[i])) < n; i++ {
		types = append(types, types[i]+"a", types[i]+"é", types[i]+"c")
	}
	return types
}

func TestSetsAgreeWithTheirTypes(t *testing.T) {
	types := allTypes(5)
	patterns := rapid.SliceOfN(rapid.StringMatching(`[aé*]{1,4}`), 0, 2)
	rapid.Check(t, func(t *rapid.T) {
		a := Set{patterns.Draw(t, "a"), patterns.Draw(t, "not a")}
		b := Set{patterns.Draw(t, "b"), patterns.Draw(t, "not b")}
		within := a.Within(b.Include...)
		union := a.Union(b)
		without := a.Without(b)
		empty := true
		for _, name := range types {
			empty = empty && !a.Has(name)
			if within.Has(name) != (a.Has(name) && Matches(b.Include, name)) {
				t.Fatalf("%q in the intersection %q", name, within)
			}
			// The results may be too large only if there are exceptions, and never too small.
			inUnion := a.Has(name) || b.Has(name)
			if union.Has(name) != inUnion && (inUnion || len(a.Exclude)+len(b.Exclude) == 0) {
				t.Fatalf("%q in the union %q", name, union)
			}
			remains := a.Has(name) && !b.Has(name)
			if without.Has(name) != remains && (remains || len(b.Exclude) == 0) {
				t.Fatalf("%q in the difference %q", name, without)
			}
		}
		if a.IsEmpty() != empty {
			t.Fatalf("IsEmpty is %t", a.IsEmpty())
		}
		// A standby would otherwise record its types again and again.
		if rest := b.Without(union); !rest.IsEmpty() {
			t.Fatalf("the union lacks %q", rest)
		}
	})
}
