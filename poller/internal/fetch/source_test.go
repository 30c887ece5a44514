package fetch

import (
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/testrig/expect"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestStates(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	const set = "UPDATE events.outbox_subscriber SET "
	for name, c := range map[string]struct {
		change func(*fixture)
		states int
		err    error
	}{
		"an unchanged outbox is not a reset":    {func(*fixture) {}, 1, nil},
		"a cleared registration is not a reset": {func(f *fixture) { f.exec(set + "registration = NULL") }, 1, nil},
		"another registration is a reset":       {func(f *fixture) { f.exec(set + "registration = 78") }, 0, ErrReset},
		"a vanished subscriber is a reset":      {func(f *fixture) { f.Subscribers = []string{"gone"} }, 0, ErrReset},
		"another namespace is a reset":          {func(f *fixture) { f.Origin.Namespace = uuid.Max }, 0, ErrReset},
		"a restored schema is a reset":          {func(f *fixture) { f.Origin.TableOID++ }, 0, ErrReset},
		"a failed query is not a reset":         {func(f *fixture) { f.FailAt(1) }, 0, pgtest.ErrInjected},
		"a worker without subscribers is never reset": {func(f *fixture) {
			f.Subscribers = nil
			f.Origin.Registration = 0
		}, 0, nil},
	} {
		run(name, func(t *testing.T, f *fixture) {
			c.change(f)
			states, err := f.States(t.Context(), nil)
			if !errors.Is(err, c.err) {
				t.Errorf("error = %v, want %v", err, c.err)
			}
			expect.Equal(t, "states", len(states), c.states)
		})
	}
}
