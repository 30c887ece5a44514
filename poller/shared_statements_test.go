package poller

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// statementLog records the statements that a loop could repeat for each of its readers.
type statementLog struct {
	modelDB
	log []string
}

func (db *statementLog) Page(ctx context.Context, req fetch.Request) (fetch.Page, error) {
	db.log = append(db.log, "Page")
	return db.modelDB.Page(ctx, req)
}

func (db *statementLog) Unmarked(ctx context.Context, positions []fetch.Position, limit int) ([]fetch.Unread, error) {
	db.log = append(db.log, "Unmarked")
	return db.modelDB.Unmarked(ctx, positions, limit)
}

func (db *statementLog) Due(ctx context.Context, name string, r *readplan.Retries, known queue.Known, limit int) (readplan.DuePage, error) {
	db.log = append(db.log, "Due")
	return db.modelDB.Due(ctx, name, r, known, limit)
}

func (db *statementLog) States(ctx context.Context, peers []int32) (fetch.States, error) {
	db.log = append(db.log, "States")
	return db.modelDB.States(ctx, peers)
}

func (db *statementLog) Transactions(ctx context.Context, holders []string) (map[string]string, error) {
	db.log = append(db.log, "Transactions")
	return db.modelDB.Transactions(ctx, holders)
}

// publishMarked commits an event that has the given bits.
func (db *statementLog) publishMarked(bits uint8) {
	tx := db.begin(aggregateKey(1))
	db.insertNext(tx, 1)
	tx.rows[0].bits = bits
	db.commit(tx)
}

func TestReadersShareStatements(t *testing.T) {
	t.Parallel()
	const subscribers = 8 // as many as the model has bits
	for name, happen := range map[string]func(*testing.T, *testLoop, *statementLog){
		"a start": func(*testing.T, *testLoop, *statementLog) {},
		"new partitions, between another replica's events": func(_ *testing.T, loop *testLoop, db *statementLog) {
			for range 5 {
				db.publishMarked(0xff)
				db.publishMarked(0)
			}
			loop.restartReaders()
		},
		"an operator's retry for one subscriber": func(_ *testing.T, loop *testLoop, db *statementLog) {
			db.publishMarked(0)
			db.ensureOwed(db.record(1), loop.readers[0].Name)
			loop.poller.Redriven()
		},
		"a long transaction": func(t *testing.T, loop *testLoop, db *statementLog) {
			db.insertNext(db.begin(aggregateKey(2)), 1)
			for range 15 {
				db.publishMarked(0)
				fetchOnce(t, loop)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			statements := func(n int) (log []string) {
				synctest.Test(t, func(t *testing.T) { // The clock stands still, so no timer adds one.
					db := &statementLog{modelDB: modelDB{blockOnFailure: true, now: 1}}
					loop := newTestLoop(t, db, typePerSubscriber(n, 10))
					loop.statesFresh = false
					runUntilIdle(t, loop)
					happen(t, loop, db)
					runUntilIdle(t, loop)
					log = db.log
				})
				return log
			}
			got := statements(subscribers)
			want := statements(1)
			if len(got) > len(want) {
				t.Errorf("%d subscribers run %v, want no more than one subscriber: %v", subscribers, got, want)
			}
		})
	}
}
