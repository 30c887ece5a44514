package actions_test

import (
	"context"
	"flag"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

var actionEvents = flag.Int("action-events", 500, "the smaller number of events in BenchmarkActions")

// BenchmarkActions reports how much longer each action takes for ten times the events, and the time
// for the larger number. Both are medians, and include the search for the events.
func BenchmarkActions(b *testing.B) {
	for _, shape := range []struct{ name, aggregate string }{
		{"one-aggregate", "md5('')::uuid"},
		{"many-aggregates", "gen_random_uuid()"},
		{"100-aggregates", "md5((i % 100)::text)::uuid"},
	} {
		b.Run(shape.name, func(b *testing.B) {
			few := actionTimes{}
			many := actionTimes{}
			for b.Loop() {
				few.measure(b, shape.aggregate, *actionEvents)
				many.measure(b, shape.aggregate, *actionEvents*10)
			}
			b.ReportMetric(0, "ns/op")
			for action := range many {
				b.ReportMetric(many.median(action)/few.median(action), action+"-ratio")
				b.ReportMetric(many.median(action)*1000, action+"-ms")
			}
		})
	}
}

// actionTimes holds the measured seconds of each action.
type actionTimes map[string][]float64

func (a actionTimes) median(action string) float64 {
	return slices.Sorted(slices.Values(a[action]))[len(a[action])/2]
}

// measure applies each action to n events. aggregate is an SQL expression, in which i is the
// event's number.
func (a actionTimes) measure(b *testing.B, aggregate string, n int) {
	publish := func(db *pgtest.DB) {
		db.Exec(b, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'order', `+aggregate+`, 'Placed', '{"data": 1}' FROM generate_series(1, $1) i`, n)
	}
	run := func(action string, act func() (int, error)) {
		began := time.Now()
		changed, err := act()
		if err != nil || changed != n {
			b.Fatalf("%s changed %d of %d events: %v", action, changed, n, err)
		}
		a[action] = append(a[action], time.Since(began).Seconds())
	}

	// The other actions skip withdrawn events, so those get a database of their own.
	db := databaseWithSubscriber(b)
	o := bulkOperator{b.Context(), db.Pool, "shop/mail"}
	publish(db)
	run("withdraw", func() (int, error) { return o.withdraw(states.Unpublished) })
	db.Pool.Reset()

	db = databaseWithSubscriber(b)
	defer db.Pool.Reset()
	o.db = db.Pool
	publish(db)
	if err := o.giveUp(); err != nil {
		b.Fatal(err)
	}
	run("retry", o.retry)
	run("pass", o.pass)
	run("discard", o.discard)

	db.Exec(b, "UPDATE events.outbox SET published_at = now()")
	run("resend", o.resend)
	run("end-resend", func() (int, error) { return o.withdraw(states.InReplay) })
	db.Exec(b, "TRUNCATE events.outbox_owed") // It is empty, but for the dead tuples.
	run("replay", o.replay)
	run("end-replay", func() (int, error) { return o.withdraw(states.InReplay) })
}

// databaseWithSubscriber returns a new database in which shop/mail is registered.
func databaseWithSubscriber(b *testing.B) *pgtest.DB {
	db := pgtest.Database(b)
	db.Exec(b, `INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since)
		VALUES ('shop/mail', 'shop', '{Placed}', '{Placed}', '-infinity')`)
	db.Exec(b, eventsdb.RestoreGroups)
	return db
}

// bulkOperator applies an action to all eligible events, and returns their number.
type bulkOperator struct {
	ctx        context.Context
	db         transaction.DB
	subscriber string
}

func (o bulkOperator) withdraw(state states.State) (int, error) {
	parts, err := inspect.FindUndelivered(o.ctx, o.db, inspect.Filter{State: state})
	if err != nil {
		return 0, err
	}
	done, err := actions.Withdraw(o.ctx, o.db, parts, actions.WithdrawOptions{State: state})
	return done.Parts, err
}

// giveUp makes dead letters of all pending events.
func (o bulkOperator) giveUp() error {
	parts, err := inspect.FindUndelivered(o.ctx, o.db, inspect.Filter{State: states.Unpublished})
	if err != nil {
		return err
	}
	_, err = actions.Pass(o.ctx, o.db, parts, actions.Order{})
	return err
}

func (o bulkOperator) retry() (int, error) {
	return o.retryMatches(inspect.Filter{State: states.Dead, IncludeWithdrawn: true})
}

func (o bulkOperator) retryMatches(f inspect.Filter) (int, error) {
	parts, err := inspect.Find(o.ctx, o.db, f)
	if err != nil {
		return 0, err
	}
	done, err := actions.Retry(o.ctx, o.db, parts, actions.Order{})
	return done.Parts, err
}

func (o bulkOperator) pass() (int, error) {
	parts, err := inspect.Find(o.ctx, o.db, inspect.Filter{State: states.Retrying})
	if err != nil {
		return 0, err
	}
	done, err := actions.Pass(o.ctx, o.db, parts, actions.Order{})
	return done.Parts, err
}

func (o bulkOperator) discard() (int, error) {
	parts, err := inspect.Find(o.ctx, o.db, inspect.Filter{State: states.Dead, IncludeWithdrawn: true})
	if err != nil {
		return 0, err
	}
	return actions.Discard(o.ctx, o.db, parts, admin.CopyLines(io.Discard), actions.Order{})
}

func (o bulkOperator) resend() (int, error) {
	parts, _, err := actions.FindRepeats(o.ctx, o.db, inspect.Filter{})
	if err != nil {
		return 0, err
	}
	done, err := actions.ResendParts(o.ctx, o.db, parts, actions.Order{})
	return done.Parts, err
}

func (o bulkOperator) replay() (int, error) {
	done, err := actions.Replay(o.ctx, o.db, o.subscriber, actions.ReplayOptions{})
	return int(done.Events), err
}
