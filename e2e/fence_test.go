package e2e_test

import (
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// TestFence changes the roster in plain SQL, as earlier releases do, during two transactions: one
// that has passed the fence, and one that has only written a receipt.
func TestFence(t *testing.T) {
	t.Parallel()
	const update = "UPDATE events.outbox_subscriber SET "
	for change, ends := range map[string]bool{
		update + "types = '{Other}' WHERE name = 'shop/b'":                                  true,
		update + "missing_since = now() WHERE name = 'shop/b'":                              true,
		update + "missing_since = NULL WHERE name = 'shop/gone'":                            true,
		update + "name = 'shop/c' WHERE name = 'shop/b'":                                    true,
		"DELETE FROM events.outbox_subscriber WHERE name = 'shop/a'":                        true,
		"INSERT INTO events.outbox_subscriber (name, group_name) VALUES ('shop/c', 'shop')": true,
		"INSERT INTO events.outbox_subscriber (name) VALUES ('c')":                          false,
		"DELETE FROM events.outbox_subscriber WHERE name = 'shop/gone'":                     false,
		update + "name = 'shop/c' WHERE name = 'shop/gone'":                                 false,
		update + "paused_at = now(), types = types":                                         false,
	} {
		t.Run(change, func(t *testing.T) {
			p := newPrograms(t)
			p.stop(p.start(outbox.Config{Group: "shop"}, "a", "b", "gone"))
			p.stop(p.start(outbox.Config{Group: "shop"}, "a", "b"))
			p.publish(1)
			const own = " FROM events.outbox_subscriber WHERE name = 'shop/a'"
			handler := p.db.Connect(t)
			_, err := handler.Exec(t.Context(), "BEGIN; SELECT events.outbox_complete(1, name), set_config('outbox.registration', registration::text, true)"+own)
			if err != nil {
				t.Fatal(err)
			}
			settler := p.db.Connect(t)
			if _, err := settler.Exec(t.Context(), "BEGIN; SELECT events.outbox_fence(name, registration)"+own); err != nil {
				t.Fatal(err)
			}

			_, err = p.db.Pool.Exec(t.Context(), "SET LOCAL lock_timeout = '50ms'; "+change)
			if waited := errtext.SQLState(err) == errtext.LockNotAvailable; waited != ends {
				t.Fatalf("the change waited = %t (error: %v), want %t: only a change that ends the registration waits for writes",
					waited, err, ends)
			}
			if _, err := settler.Exec(t.Context(), "COMMIT"); err != nil {
				t.Fatal(err)
			}
			if ends {
				p.db.Exec(t, change)
			}
			_, err = handler.Exec(t.Context(), "COMMIT")
			if refused := errtext.SQLState(err) == errtext.Fenced; refused != ends {
				t.Errorf("the commit was refused = %t (error: %v), want %t: a receipt is valid for as long as its registration",
					refused, err, ends)
			}
		})
	}
}

func TestWorkerRegistersAgainAfterTheFence(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"shop", ""} {
		t.Run("group "+group, func(t *testing.T) {
			p := newPrograms(t)
			w := p.start(outbox.Config{Group: orUnnamed(group)}, "mail")
			p.db.Exec(t, "UPDATE events.outbox_subscriber SET registration = NULL")
			p.publish(3)
			p.allPublished()
			w.logged("outcomes_dropped")
		})
	}
}
