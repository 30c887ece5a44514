package sanitise_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

func TestError(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", sanitise.MaxErrorBytes)
	for _, tc := range []struct{ name, in, want string }{
		{"an ordinary text stays", "connection refused: größer, 中文", "connection refused: größer, 中文"},
		{"nothing stays nothing", "", ""},
		{"NUL is dropped", "a\x00b\x00", "ab"},
		{"a leading NUL is dropped", "\x00a", "a"},
		{"an invalid byte is replaced", "a\xffb", "a\uFFFDb"},
		{"a lone surrogate is replaced", "a\xed\xa0\x80b", "a\uFFFD\uFFFD\uFFFDb"},
		{"a text that just fits stays", long, long},
		{"a longer one is cut", long + "y", long},
		{"the cut is between runes", long[1:] + "ß", long[1:]},
		{"NULs do not count", strings.Repeat("\x00", 5000) + "end", "end"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := sanitise.Error(tc.in); got != tc.want {
				t.Fatalf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func FuzzError(f *testing.F) {
	f.Add("plain")
	f.Add("a\x00\xff\xed\xa0\x80")
	f.Add(strings.Repeat("中", 700))
	f.Fuzz(func(t *testing.T, s string) {
		got := sanitise.Error(s)
		if !utf8.ValidString(got) || strings.ContainsRune(got, 0) || len(got) > sanitise.MaxErrorBytes {
			t.Fatalf("PostgreSQL or the limit would refuse %q", got)
		}
		if again := sanitise.Error(got); again != got {
			t.Fatalf("cleaning twice changes %q to %q", got, again)
		}
	})
}
