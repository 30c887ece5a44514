package partitionlock

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// afterStatement is a tracer that calls a function after each statement of a connection.
type afterStatement struct{ call func() }

func (a *afterStatement) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (a *afterStatement) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	if a.call != nil {
		a.call()
	}
}

// candidate is a worker that has connected, and can try the owner's lock.
type candidate struct {
	elector *Elector
	conn    *pgx.Conn
	tracer  afterStatement
}

// newCandidate connects a worker. setup is the checksum of its configuration, or 0 for a worker
// that runs alone instead of sharing the events with other replicas.
func newCandidate(t *testing.T, db *pgtest.DB, setup int32) *candidate {
	t.Helper()
	c := &candidate{elector: NewElector(Config{Program: setup, Setup: setup})}
	config, err := pgx.ParseConfig(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	config.RuntimeParams["application_name"] = pgnames.OwnerApplication
	config.Tracer = &c.tracer
	c.conn, err = pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.conn.Close(context.Background()) })
	_, err = c.elector.introduce(t.Context(), c.conn)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// try reports whether the worker gets the ownership.
func (c *candidate) try(t *testing.T) bool {
	t.Helper()
	held, err := c.elector.try(t.Context(), c.conn)
	if err != nil {
		t.Fatal(err)
	}
	return held != nil
}

// `outbox status`, `outbox doctor` and the metrics can read pg_locks at any moment. So a standby
// must not hold the group's lock after any statement of a failed attempt.
func TestStandbyNeverLooksLikeAnOwner(t *testing.T) {
	t.Parallel()
	for name, setups := range map[string]struct{ owner, standby int32 }{
		"both share, with different setups": {owner: 1, standby: 2},
		"the owner works alone":             {owner: 0, standby: 2},
		"the standby works alone":           {owner: 1, standby: 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			owner := newCandidate(t, db, setups.owner)
			if !owner.try(t) {
				t.Fatal("the first worker is not the owner")
			}

			standby := newCandidate(t, db, setups.standby)
			statements := 0
			standby.tracer.call = func() {
				statements++
				workers, err := admin.FindWorkers(t.Context(), db.Pool)
				if err != nil || len(workers.Owners) != 1 || workers.Standbys != 1 {
					t.Errorf("after statement %d: %d owners and %d standbys, error %v",
						statements, len(workers.Owners), workers.Standbys, err)
				}
			}
			if standby.try(t) {
				t.Error("the second worker is an owner too")
			}
			if statements == 0 {
				t.Error("the tracer has seen no statement")
			}
		})
	}
}

// Two differently configured workers can both find the lock free. The one that takes it second must
// release it again.
func TestDifferentSetupsTryAtOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	slow := newCandidate(t, db, 1)
	quick := newCandidate(t, db, 2)
	slow.tracer.call = func() {
		slow.tracer.call = nil
		if !quick.try(t) {
			t.Error("the worker that locks first is not the owner")
		}
	}
	if slow.try(t) {
		t.Error("both workers are owners")
	}
	workers, err := admin.FindWorkers(t.Context(), db.Pool)
	if err != nil || len(workers.Owners) != 1 || workers.Standbys != 1 {
		t.Errorf("%+v, error %v", workers, err)
	}
}
