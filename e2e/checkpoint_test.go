package e2e_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// once is `outbox run --once` for a group with one subscriber of all types.
func (p *programs) once(group, subscriber string) {
	p.t.Helper()
	take := func(_ context.Context, e *outbox.Event) error {
		p.take(subscriber, e)
		return nil
	}
	cfg := outbox.Config{DatabaseURL: p.db.URL, Group: orUnnamed(group)}
	drain(p.t, newDrainer(p.t, cfg, map[string]outbox.HandlerFunc{subscriber: take}))
}

// checkpointsEndAt fails the test unless every subscriber's checkpoint leaves exactly the ids above
// id to be scanned.
func (p *programs) checkpointsEndAt(id int64) {
	p.t.Helper()
	var all bool
	err := p.db.Pool.QueryRow(p.t.Context(),
		"SELECT bool_and(events.outbox_checkpoint(name) = int8multirange(int8range($1::bigint + 1, NULL))) FROM events.outbox_subscriber", id).Scan(&all)
	if err != nil {
		p.t.Fatalf("read the checkpoints: %v", err)
	}
	if !all {
		p.t.Fatalf("a checkpoint is not [%d,), want that for all subscribers: they have processed every event", id+1)
	}
}

// The history has the ids 1 to 100 and 5,001 to 5,100, and all checkpoints are above it. New events
// then get ids below the checkpoints. One run of each group must deliver them.
func TestRestoreWithSequenceSetBack(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Pooler)
	t.Parallel()
	const setBack = "SELECT setval('events.outbox_id_seq', 2000)"
	for name, c := range map[string]struct{ before, after string }{
		"the sequence is below the newest event": {before: setBack},
		"the sequence has been corrected since":  {before: setBack, after: "SELECT setval('events.outbox_id_seq', 5100)"},
		"the newest events are lost":             {before: "DELETE FROM events.outbox WHERE id > 5000;" + setBack},
		"another event has the newest id":        {before: "DELETE FROM events.outbox WHERE id > 5000; SELECT setval('events.outbox_id_seq', 5080)"},
		"all ids come again":                     {before: "TRUNCATE events.outbox RESTART IDENTITY CASCADE"},
	} {
		for _, groups := range [][]string{{"", "billing"}, {"billing", "search"}} {
			t.Run(name+"/"+strings.Join(groups, ","), func(t *testing.T) {
				p := newPrograms(t)
				runAll := func() {
					for _, group := range groups {
						p.once(group, "of-"+group)
					}
				}
				runAll()
				p.publish(100)
				p.db.Exec(t, "SELECT setval('events.outbox_id_seq', 5000)")
				p.publish(100)
				runAll()
				p.checkpointsEndAt(5100)

				p.got = got{}
				p.db.Exec(t, c.before)
				p.publish(30)
				if c.after != "" {
					p.db.Exec(t, c.after)
				}
				runAll()
				for _, group := range groups {
					p.exactly("of-"+group, 30)
				}
			})
		}
	}
}

func TestLostCheckpointRepeatsNothing(t *testing.T) {
	p := newPrograms(t)
	p.publish(2000)
	p.once("", "first")
	// The new group starts with a checkpoint, and has no marks for the history.
	p.once("late", "late")
	p.publish(10)
	p.once("late", "late")
	p.db.Exec(t, "UPDATE events.outbox_subscriber SET anchor_id = NULL")
	p.publish(5)
	p.once("", "first")
	p.once("late", "late")
	p.exactly("first", 2015)
	p.exactly("late", 15)
	p.checkpointsEndAt(2015)
}

func TestCheckpointWaitsForOpenTransaction(t *testing.T) {
	p := newPrograms(t)
	p.once("billing", "billing")
	open := p.db.Connect(t)
	_, err := open.Exec(t.Context(), "BEGIN; SELECT events.publish('thing', 'late', 'Happened')")
	if err != nil {
		t.Fatal(err)
	}
	p.publish(50)
	w := p.start(outbox.Config{Group: "billing"}, "billing")
	p.wait(t, "billing", 50)
	p.stop(w)
	_, err = open.Exec(t.Context(), "COMMIT")
	if err != nil {
		t.Fatal(err)
	}
	w = p.start(outbox.Config{Group: "billing"}, "billing")
	p.wait(t, "billing", 51)
	p.stop(w)
	if w.Health().Rescues > 0 || strings.Contains(w.log.String(), "checkpoints_forgotten") {
		t.Errorf("the checkpoint has passed the open transaction:\n%s", w.log)
	}
}

func TestWiderTypeNeedsNoWalk(t *testing.T) {
	p := newPrograms(t)
	p.stop(p.start(outbox.Config{Group: "billing"}, "billing=Happened"))
	p.db.Exec(t, `
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE $$a walk$$; END';
		CREATE TRIGGER no_walk BEFORE UPDATE ON events.outbox_subscriber FOR EACH ROW WHEN (NEW.walked IS NOT NULL) EXECUTE FUNCTION refuse()`)
	p.publish(10)
	p.start(outbox.Config{Group: "billing"}, "billing=Hap*")
	p.wait(t, "billing", 10)
}

func TestOpenDeleteHoldsNoMarks(t *testing.T) {
	p := newPrograms(t)
	p.publish(10)
	p.once("shop", "shop")
	open := p.db.Connect(t)
	_, err := open.Exec(t.Context(), "BEGIN; DELETE FROM events.outbox WHERE id = 1")
	if err != nil {
		t.Fatal(err)
	}
	p.publish(100)
	p.once("shop", "shop")
	_, err = open.Exec(t.Context(), "COMMIT")
	if err != nil {
		t.Fatal(err)
	}
	p.rows(109, "published_at IS NOT NULL AND EXISTS (SELECT FROM events.outbox_bit('shop/shop', id))")
	p.rows(0, "EXISTS (SELECT FROM events.outbox_bit('shop/shop', 1)) OR EXISTS (SELECT FROM events.outbox_deleted)")
}

// A pooled worker gets no notifications, and its fallback poll never comes in this test.
func TestPooledWorkerNoticesRetry(t *testing.T) {
	p := newPrograms(t)
	p.db.Exec(t, "SELECT setval('events.outbox_id_seq', 1000000000)")
	p.publish(1)
	p.runOnce("shop", "mail=*!")
	p.publish(1)
	p.start(outbox.Config{Pooled: true, Group: "shop"}, "mail")
	p.rows(1, "published_at IS NOT NULL")
	_, err := admin.Retry(t.Context(), p.db.Pool, p.deadLetters(1), admin.Order{})
	if err != nil {
		t.Fatal(err)
	}
	p.rows(2, "published_at IS NOT NULL")
}

func TestOldestPendingIsOfEventInFlight(t *testing.T) {
	p := newPrograms(t)
	p.publish(1)
	p.db.Exec(t, "UPDATE events.outbox SET occurred_at = now() - interval '1 hour'")
	leave := make(chan struct{})
	w := startWorker(t, outbox.Config{DatabaseURL: p.db.URL}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "slow", outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
			<-leave
			return nil
		}))
	})
	waitHealth(t, w, "the event's age", func(h outbox.Health) bool { return h.OldestPending >= time.Hour })
	close(leave)
	waitHealth(t, w, "no age", func(h outbox.Health) bool { return h.OldestPending == 0 })
}
