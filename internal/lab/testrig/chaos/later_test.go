//go:build unix

package chaos

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

// firstScheduled is the lowest aggregate number of scheduled events. Each has its own aggregate. A
// scheduled event is Undecided until a worker moves it into the outbox. From then on the checker
// treats it like any other event.
const firstScheduled = 1000

// promisedSchema creates the table "promised", which tracks each scheduled event. It is written in
// the transactions that schedule, cancel and move the event, so it stays accurate through crashes
// and failovers.
const promisedSchema = `
	CREATE TABLE promised (event int PRIMARY KEY, due_at timestamptz, cancels int DEFAULT 0, moves int DEFAULT 0, id bigint, moved_at timestamptz);
	CREATE FUNCTION note_move() RETURNS trigger LANGUAGE plpgsql SET search_path = public AS $$
	DECLARE n int := NEW.payload->'data'->>'N';
	BEGIN
		UPDATE promised SET moves = moves + 1, id = NEW.id, moved_at = clock_timestamp() WHERE event = n;
		INSERT INTO published VALUES (n) ON CONFLICT DO NOTHING;
		RETURN NULL;
	END $$;
	CREATE TRIGGER note_move AFTER INSERT ON events.outbox FOR EACH ROW WHEN (NEW.aggregate_type = 'later') EXECUTE FUNCTION note_move()`

// promise adds a scheduled event to the history.
func (r *run) promise(eventType string) (n int) {
	r.locked(func() {
		n = len(r.history.Events)
		r.history.Events = append(r.history.Events, Event{Span: Span{r.now(), Never}, Aggregate: firstScheduled + n, Type: eventType, Fate: Undecided})
	})
	return n
}

// scheduleAndCancel schedules an event. One time in three, it tries to cancel the event just as it
// becomes due. Errors are ignored, because the database can be down.
func (r *run) scheduleAndCancel() {
	r.sleep(r.upTo(300 * time.Millisecond))
	types := r.publishedTypes()
	eventType := string(types[r.roll(len(types))])
	n := r.promise(eventType)
	at := time.Now().Add(r.upTo(1500 * time.Millisecond))
	key := fmt.Sprint(n)
	_ = pgx.BeginFunc(r.ctx, r.db.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(r.ctx, "INSERT INTO promised VALUES ($1, $2)", n, at); err != nil {
			return err
		}
		return outbox.Schedule(r.ctx, tx, key, at, outbox.Message{AggregateType: "later", AggregateKey: key, EventType: eventType, Data: payload{n}})
	})
	if r.roll(3) > 0 {
		return
	}
	r.sleep(time.Until(at))
	_ = pgx.BeginFunc(r.ctx, r.db.pool, func(tx pgx.Tx) error {
		cancelled, err := outbox.Cancel(r.ctx, tx, key)
		if cancelled {
			_, err = tx.Exec(r.ctx, "UPDATE promised SET cancels = cancels + 1 WHERE event = $1", n)
		}
		return err
	})
}

// noteMoves records the moved events as committed. The database must be up.
func (r *run) noteMoves() {
	moved := column[[]int64](r, r.db.pool, "SELECT ARRAY[event, id] FROM promised WHERE moves > 0")
	r.locked(func() {
		for _, pair := range moved {
			e := &r.history.Events[pair[0]]
			e.ID = pair[1]
			e.Fate = Committed
			e.To = min(e.To, r.now())
		}
	})
}

// promiseAgain gives new history indexes to the events that are still scheduled on a promoted
// standby. The old primary may have moved them, and a second move creates a different event.
func (r *run) promiseAgain(promoted *pgxpool.Pool) {
	for _, old := range column[int](r, promoted, "SELECT key::int FROM events.outbox_scheduled") {
		var eventType string
		r.locked(func() { eventType = r.history.Events[old].Type })
		_, err := promoted.Exec(r.ctx, `WITH renumbered AS (UPDATE promised SET event = $2::int WHERE event = $1::int)
			UPDATE events.outbox_scheduled SET key = $2, payload = jsonb_set(payload, '{data,N}', to_jsonb($2)) WHERE key = $1::text`, old, r.promise(eventType))
		r.must(err)
	}
}

// checkPromises checks that each scheduled event was either cancelled, or moved exactly once and
// not early.
func (r *run) checkPromises() {
	r.await("the last scheduled event", func() bool {
		return len(column[string](r, r.db.pool, "SELECT key FROM events.outbox_scheduled")) == 0
	})
	if broken := column[string](r, r.db.pool, "SELECT to_json(p)::text FROM promised p WHERE cancels + moves <> 1 OR moved_at < due_at"); len(broken) > 0 {
		r.fail("scheduled events that were lost, doubled, early, or moved despite a cancel: %s", broken)
	}
	r.promises = column[string](r, r.db.pool, "SELECT format('%s moved and %s cancelled', sum(moves), sum(cancels)) FROM promised")[0]
	r.noteMoves()
}
