// Package callback keeps a panic in one of the service's callbacks from ending the process.
package callback

import (
	"fmt"
	"runtime/debug"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// Guard returns a function that calls f, and recovers from its panics. It logs at most one panic a
// minute, under the given name. If f is nil, Guard returns nil.
func Guard[A any](log zerolog.Logger, name string, f func(A)) func(A) {
	if f == nil {
		return nil
	}
	g := &guard{log: log, name: name}
	return func(a A) { g.run(func() { f(a) }) }
}

// Guard2 is like [Guard], for a callback with two arguments.
func Guard2[A, B any](log zerolog.Logger, name string, f func(A, B)) func(A, B) {
	if f == nil {
		return nil
	}
	g := &guard{log: log, name: name}
	return func(a A, b B) { g.run(func() { f(a, b) }) }
}

type guard struct {
	log    zerolog.Logger
	name   string
	logged repeats.Log
}

// run calls f. It logs a runtime.Goexit like a panic, but cannot stop it.
func (g *guard) run(f func()) {
	returned := false
	defer func() {
		if returned {
			return
		}
		value := recover()
		loggedRecently := g.logged.Lately(g.name, time.Now())
		if loggedRecently {
			return
		}
		text := "callback ended its goroutine (runtime.Goexit)"
		if value != nil {
			text = sanitise.Error(fmt.Sprintf("panic: %v", value))
		}
		g.log.Error().Str("callback", g.name).Str("error", text).Bytes("stack", debug.Stack()).Msg("observer_panicked")
	}()
	f()
	returned = true
}
