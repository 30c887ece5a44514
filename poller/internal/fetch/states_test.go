package fetch

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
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
			_, err := f.States(t.Context(), nil) // The next read gets only the differences.
			expect.NoError(t, err)
			c.change(f)
			states, err := f.States(t.Context(), nil)
			if !errors.Is(err, c.err) {
				t.Errorf("error = %v, want %v", err, c.err)
			}
			expect.Equal(t, "states", len(states.Subscribers), c.states)
		})
	}
}

// A source that receives only differences has the same states as a new one, after any changes.
func TestStatesFollowEveryChange(t *testing.T) {
	t.Parallel()
	const set = "UPDATE events.outbox_subscriber SET "
	changes := []string{
		set + "paused_at = now()", set + "paused_at = NULL",
		set + "walked = 1", set + "walked = NULL",
		set + "erasures = erasures + 1",
		set + `patterns = '{"Pl\"a\\_ced",ü%}'`, set + "patterns = '{Placed}'",
		set + "since = now()", set + "since = '-infinity'", set + "since = '20000-01-01'",
		set + "registration = NULL", set + "registration = 77",
		set + "name = name || '-'", set + "name = rtrim(name, '-')",
		set + "unread = '{[2,)}', anchor_id = 1, anchor_at = (SELECT occurred_at FROM events.outbox)",
		set + "anchor_at = now()",
		"UPDATE events.outbox_owed SET next_retry_at = now()",
		"UPDATE events.outbox_owed SET next_retry_at = 'infinity'",
		"UPDATE events.outbox_owed SET onward = NOT onward",
		"UPDATE events.outbox_meta SET namespace = gen_random_uuid()",
	}
	scenarios(t)("at random", func(t *testing.T, f *fixture) {
		f.Origin.Registration = 0 // No change counts as a reset.
		f.insert(order, 1)
		f.owe(waiting, 1)
		random := rand.New(rand.NewPCG(1, 1))
		for range 150 {
			change := changes[random.IntN(len(changes))]
			f.exec(change)
			got, err := f.States(t.Context(), nil)
			expect.NoError(t, err)
			fresh := New(f.session, f.Config)
			want, err := fresh.States(t.Context(), nil)
			expect.NoError(t, err)
			if !reflect.DeepEqual(got.Subscribers, want.Subscribers) || !reflect.DeepEqual(f.known.group, fresh.known.group) {
				t.Fatalf("after %s: states = %+v, want %+v", change, f.known, fresh.known)
			}
		}
	})
}
