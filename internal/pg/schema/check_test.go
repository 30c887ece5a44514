package schema

import "testing"

func TestSameDefinition(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"a; -- it's b\n c 'd'", "a;\r\n c 'd'", true},
		{"a /* b\n 'c */ d", "a d", true},
		{"a--b\nc", "a c", true},
		{"a--b\nc", "ac", false},
		{"a -- b\n c", "a -- b c", false},
		{"'it''s --a' b", "'it''s --a' c", false},
		{`"--" a`, `"--" b`, false},
		{"'/*' a '*/'", "'/*' b '*/'", false},
	} {
		if got := sameDefinition(Object{Definition: c.a}, Object{Definition: c.b}); got != c.same {
			t.Errorf("%q and %q: %t, want %t", c.a, c.b, got, c.same)
		}
	}
}
