package dispatch

import (
	"strings"
	"testing"
)

func TestCleanStack(t *testing.T) {
	t.Parallel()
	longest := "inner()\n" + strings.Repeat("x", MaxStackBytes-len("inner()\n"))
	for _, tc := range []struct{ name, stack, want string }{
		{"the frames of the recovery are dropped", "goroutine 1\nrecover()\npanic()\nhandler()\n", "panic()\nhandler()"},
		{"bytes that PostgreSQL rejects are removed", "a\x00b\xff", "ab?"},
		{"a stack that just fits stays whole", longest, longest},
		{"a longer one loses whole lines", longest + "x", "inner()\n... the worker's log has the rest"},
	} {
		if got := cleanStack(tc.stack); got != tc.want {
			t.Errorf("stack = %.80q, want %.80q: %s", got, tc.want, tc.name)
		}
	}
}
