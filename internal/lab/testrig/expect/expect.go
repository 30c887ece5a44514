// Package expect has checks whose failure says what a test got, what it wanted, and why:
//
//	expect.Equal(t, "watermark", got, 10, "the sequence has not reached id 1000")
//
// Leave the reason out if the name of the test or of its row gives it.
package expect

import (
	"fmt"
	"slices"
	"strings"
)

// T is a test of package testing or rapid.
type T interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Equal fails the test unless got equals want. The test continues.
func Equal[V comparable](t T, what string, got, want V, why ...string) {
	t.Helper()
	if got != want {
		t.Errorf("%s", difference(what, got, want, why))
	}
}

// MustEqual is like [Equal], but a failure ends the test.
func MustEqual[V comparable](t T, what string, got, want V, why ...string) {
	t.Helper()
	if got != want {
		t.Fatalf("%s", difference(what, got, want, why))
	}
}

// List is like [Equal], for slices. A nil slice equals an empty one.
func List[V comparable](t T, what string, got, want []V, why ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s", difference(what, got, want, why))
	}
}

// Items ends the test unless got has exactly the items in want, so later checks can index it.
func Items[V comparable](t T, what string, got []V, want ...V) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s", difference(what, got, want, nil))
	}
}

// NoError ends the test unless err is nil.
func NoError(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("error = %v, want none", err)
	}
}

// Error ends the test unless err contains text. An empty text means that err must be nil.
func Error(t T, err error, text string) {
	t.Helper()
	switch {
	case text == "":
		NoError(t, err)
	case err == nil || !strings.Contains(err.Error(), text):
		t.Fatalf("error = %v, want one with %q", err, text)
	}
}

func difference[V any](what string, got, want V, why []string) string {
	format := "%s = %+v, want %+v"
	if _, isText := any(got).(string); isText {
		format = "%s = %q, want %q"
	}
	return strings.Join(append([]string{fmt.Sprintf(format, what, got, want)}, why...), ": ")
}
