// Package exampletest lets Example functions, which receive no *testing.T, call test helpers.
package exampletest

import (
	"context"
	"fmt"
	"testing"
)

// T implements the methods of [testing.TB] that the database helpers use. A failure panics, which
// fails the example.
type T struct {
	testing.TB // nil; embedded because the interface has a private method
	cleanups   []func()
}

// New returns a T. The caller must defer [T.Close].
func New() *T { return &T{} }

// Close runs the cleanup functions in reverse order, including any that they register.
func (t *T) Close() {
	for len(t.cleanups) > 0 {
		last := len(t.cleanups) - 1
		cleanup := t.cleanups[last]
		t.cleanups = t.cleanups[:last]
		cleanup()
	}
}

// Cleanup registers f to be called by [T.Close].
func (t *T) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

// Context returns a context that is never cancelled.
func (*T) Context() context.Context { return context.Background() }

// Helper does nothing.
func (*T) Helper() {}

// Logf discards the message, so that it stays out of the example's output.
func (*T) Logf(string, ...any) {}

// Error panics with the message.
func (*T) Error(args ...any) { panic(fmt.Sprint(args...)) }

// Errorf panics with the message.
func (*T) Errorf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// Fatal panics with the message.
func (*T) Fatal(args ...any) { panic(fmt.Sprint(args...)) }

// Fatalf panics with the message.
func (*T) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
