package expect_test

import (
	"fmt"
	"io"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// recorder keeps a failure instead of reporting it.
type recorder struct{ failure string }

func (*recorder) Helper() {}

func (r *recorder) Errorf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func (r *recorder) Fatalf(format string, args ...any) { r.Errorf("fatal: "+format, args...) }

func TestEachCheckCanFail(t *testing.T) {
	t.Parallel()
	for want, check := range map[string]func(expect.T){
		"id = 1, want 2: it is next":               func(t expect.T) { expect.Equal(t, "id", 1, 2, "it is next") },
		`fatal: name = "", want "a"`:               func(t expect.T) { expect.MustEqual(t, "name", "", "a") },
		"ids = [2 1], want [1 2]":                  func(t expect.T) { expect.List(t, "ids", []int{2, 1}, []int{1, 2}) },
		"fatal: ids = [2], want [1 2]":             func(t expect.T) { expect.Items(t, "ids", []int{2}, 1, 2) },
		"fatal: error = EOF, want none":            func(t expect.T) { expect.Error(t, io.EOF, "") },
		`fatal: error = EOF, want one with "no"`:   func(t expect.T) { expect.Error(t, io.EOF, "no") },
		`fatal: error = <nil>, want one with "no"`: func(t expect.T) { expect.Error(t, nil, "no") },
	} {
		var r recorder
		check(&r)
		if r.failure != want {
			t.Errorf("failure = %q, want %q", r.failure, want)
		}
	}
}
