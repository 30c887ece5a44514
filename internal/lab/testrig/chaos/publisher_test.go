//go:build unix

package chaos

import (
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

// An event type is a letter. Publishers begin with firstTypes, and each rolling deploy brings the
// next of laterTypes. Only a run with a crowd has crowdTypes.
const (
	firstTypes = "ABC"
	laterTypes = "DEF"
	crowdTypes = "abcdefghijkl"
)

// aggregates is a range of aggregates. Each range has one publisher, which lists its events in the
// history in the order of their commits.
type aggregates struct{ first, count int }

func (a aggregates) have(n int) bool { return a.first <= n && n < a.first+a.count }

var (
	ofSteady   = aggregates{0, 12}
	ofLate     = aggregates{20, 3}
	ofPassing  = aggregates{30, 3}
	ofRaced    = aggregates{35, 2}
	ofOpen     = aggregates{40, 1}
	ofFailover = aggregates{50, 12}
	ofHung     = aggregates{70, 1}
	// These belong to a rolling deploy.
	ofAcrossStart  = aggregates{75, 2}
	ofAcrossDeploy = aggregates{80, 2}
	ofOverlap      = aggregates{85, 3}
	// These ranges cover all partitions. A joining replica gets the idle partitions, and must
	// receive events too.
	ofMany   = aggregates{100, 200}
	ofFreeze = aggregates{300, 200}
)

// publication is one transaction of a publisher. After an error it does nothing more.
type publication struct {
	*run
	tx     pgx.Tx
	err    error
	events []int
	drafts []outbox.Message // the last events, which are not published yet
}

func (r *run) begin(pool *pgxpool.Pool) *publication {
	tx, err := pool.Begin(r.ctx)
	return &publication{run: r, tx: tx, err: err}
}

// publishedTypes returns the event types that the releases so far publish.
func (r *run) publishedTypes() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.types
}

// add publishes events of any type.
func (p *publication) add(in aggregates, count int) *publication {
	return p.addOf(p.publishedTypes(), in, count)
}

// addOf publishes events of the given types.
func (p *publication) addOf(types string, in aggregates, count int) *publication {
	if p.err != nil {
		return p
	}
	return p.draft(types, in, count).send()
}

// draft gives events their place in the history.
func (p *publication) draft(types string, in aggregates, count int) *publication {
	p.locked(func() {
		for range count {
			e := Event{Span: Span{p.now(), Never}, Aggregate: in.first + p.dice.IntN(in.count), Type: string(types[p.dice.IntN(len(types))]), Fate: Undecided}
			n := len(p.history.Events)
			p.history.Events = append(p.history.Events, e)
			p.events = append(p.events, n)
			p.drafts = append(p.drafts, outbox.Message{AggregateType: "order", AggregateID: outbox.AggregateID("order", e.Aggregate), EventType: e.Type, Data: payload{n}})
		}
	})
	return p
}

// send publishes the drafts. It writes each into the table "published" too, which no archive
// touches.
func (p *publication) send() *publication {
	if p.err != nil {
		return p
	}
	messages := p.drafts
	p.drafts = nil
	events := p.events[len(p.events)-len(messages):]
	var ids []int64
	ids, p.err = outbox.PublishBatch(p.ctx, p.tx, messages)
	if p.err != nil {
		return p
	}
	p.locked(func() {
		for i, id := range ids {
			p.history.Events[events[i]].ID = id
		}
	})
	_, p.err = p.tx.Exec(p.ctx, "INSERT INTO published SELECT unnest($1::int[])", events)
	return p
}

// end commits or rolls back the transaction as fate requests, and records the actual outcome. A
// second call does nothing.
func (p *publication) end(fate Fate) error {
	if p.tx == nil {
		return p.err
	}
	p.db.committing.RLock()
	defer p.db.committing.RUnlock()
	sent := p.now()
	if p.err != nil || fate == RolledBack {
		// The error does not matter: a lost session rolls back too.
		_ = p.tx.Rollback(p.ctx)
		fate = RolledBack
	} else {
		p.err = p.tx.Commit(p.ctx)
		if p.err != nil {
			fate = Undecided
		}
	}
	p.tx = nil
	p.locked(func() {
		for _, n := range p.events {
			p.history.Events[n].Fate = fate
			p.history.Events[n].To = p.now()
			p.history.Events[n].CommitSent = sent
		}
	})
	return p.err
}

// publishSteadily publishes a few events. Now and then it rolls back, or commits so often that the
// workers open the gate. Errors are part of the history: the database can be down.
func (r *run) publishSteadily() {
	r.sleep(r.upTo(600 * time.Millisecond))
	switch lot := r.roll(40); {
	case lot == 0:
		for range 30 {
			_ = r.begin(r.db.pool).add(ofSteady, 1).end(Committed)
		}
	case lot < 5:
		_ = r.begin(r.db.pool).add(ofSteady, 2).end(RolledBack)
	default:
		_ = r.begin(r.db.pool).add(ofSteady, 1+lot%4).add(ofMany, 2).end(Committed)
	}
}

// awaitPublishing waits while the background publishers pause.
func (r *run) awaitPublishing() {
	for {
		var paused bool
		r.locked(func() { paused = r.now() > r.publishUntil })
		if !paused {
			return
		}
		r.sleep(pollInterval)
	}
}

// publishLate commits events that the workers' cursors have passed, together with later ones of the
// same aggregates. It commits just while another commit makes the workers fetch.
func (r *run) publishLate() {
	r.sleep(r.upTo(time.Second))
	late := r.begin(r.db.pool).add(ofLate, 3)
	defer late.end(RolledBack)
	_ = r.begin(r.db.pool).add(ofPassing, 1).end(Committed)
	r.sleep(r.upTo(400 * time.Millisecond))
	waking := r.begin(r.db.pool).add(ofPassing, 1)
	late.add(ofLate, 3)
	_ = waking.end(Committed)
	r.sleep(r.upTo(3 * time.Millisecond))
	_ = late.end(Committed)
}

// renumberedSchema creates the table "renumbered", which has the new id of each overtaken event.
const renumberedSchema = `;
	CREATE TABLE renumbered (event int, id bigint);
	CREATE FUNCTION note_id() RETURNS trigger LANGUAGE plpgsql SET search_path = public AS $$
	BEGIN
		INSERT INTO renumbered VALUES ((NEW.payload->'data'->>'N')::int, NEW.id);
		RETURN NULL;
	END $$;
	CREATE TRIGGER note_id AFTER UPDATE OF id ON events.outbox FOR EACH ROW EXECUTE FUNCTION note_id()`

// publishOvertaken runs two transactions on the same aggregates, without a lock. The one that
// publishes first commits last.
func (r *run) publishOvertaken() {
	r.sleep(r.upTo(1500 * time.Millisecond))
	types := r.publishedTypes()
	fast := r.begin(r.db.pool).draft(types, ofRaced, 2)
	slow := r.begin(r.db.pool).draft(types, ofRaced, 2).send()
	defer slow.end(RolledBack)
	if fast.send().end(Committed) != nil {
		return // That commit may still be under way.
	}
	// Without a pause, a worker may fetch the events of both together, and know only their ids.
	r.sleep(time.Duration(r.roll(2)) * r.upTo(200*time.Millisecond))
	_ = slow.add(ofRaced, 1).end(Committed)
}

// noteNewIDs records the ids that overtaken events have got, and returns the time before it asked.
// The database must be up.
func (r *run) noteNewIDs() (asked time.Duration) {
	asked = r.now()
	renumbered := column[[]int64](r, r.db.pool, "SELECT ARRAY[event, id] FROM renumbered")
	r.locked(func() {
		for _, pair := range renumbered {
			r.history.Events[pair[0]].ID = pair[1]
		}
	})
	return asked
}
