package handlertx_test

import (
	"context"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox"
)

// hold runs a statement in a transaction that stays open until release is called.
func (l *ledger) hold(statement string) (release func()) {
	conn := l.Connect(l.t)
	_, err := conn.Exec(l.t.Context(), "BEGIN; "+statement)
	if err != nil {
		l.t.Fatal(err)
	}
	return func() { _ = conn.Close(l.t.Context()) }
}

// The last of three events hangs in a statement. No cancel request reaches the server, and its own
// check for closed connections is too slow, as Neon's is.
func TestGivenUpTransactionEndsOnTheServer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		held, slow string
		detached   bool
	}{
		"locked row":          {held: "SELECT FROM account WHERE id = 3 FOR UPDATE"},
		"locked receipt":      {held: "SELECT events.outbox_complete(3, 'billing/ledger')"},
		"locked at commit":    {held: "SELECT FROM parent FOR UPDATE", slow: "INSERT INTO child VALUES (1)"},
		"slow statement":      {slow: "SELECT pg_sleep(90)"},
		"without its context": {slow: "SELECT pg_sleep(90)", detached: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var cases sync.WaitGroup // They mostly wait, so they do not count against -parallel.
			defer cases.Wait()
			for _, driver := range []string{"pool", "pgx", "postgres"} {
				cases.Go(func() {
					t.Run(driver, func(t *testing.T) {
						l := newLedger(t, 3)
						l.Exec(t, `CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
							CREATE TABLE child (id int REFERENCES parent INITIALLY DEFERRED)`)
						l.SetDefaults(t, "client_connection_check_interval = '5min'")
						l.address = l.At(l.LikeNeon(t)).PgBouncers(t, 2, "ignore_startup_parameters = extra_float_digits").URL
						l.config.HandlerTimeout = time.Second // just above the timeout of a shared transaction
						l.config.Retry = outbox.Ladder(100 * time.Millisecond)
						l.config.MaxAttempts = 1000
						failures := make(chan time.Time, l.config.MaxAttempts)
						l.config.Observer.Called = func(call outbox.Call) {
							if call.Event.ID == 3 {
								failures <- time.Now()
							}
						}
						release := l.hold(c.held)
						defer release()
						l.start(l.handler(driver, true, func(ctx context.Context, exec execFunc, e *outbox.Event) error {
							if c.detached {
								ctx = context.WithoutCancel(ctx)
							}
							if e.ID == 3 && e.Attempt == 1 {
								return exec(ctx, credit(e)+";"+c.slow)
							}
							return exec(ctx, credit(e))
						}))
						l.await(2, "account WHERE id < 3 AND balance = 1", "the shared transaction must end, and free these rows")

						failed := <-failures
						l.await(0, "pg_stat_activity WHERE datname = current_database() AND state = 'active' AND xact_start < '"+
							failed.Format(time.RFC3339Nano)+"'", "the event's own transaction must end while the lock is held")
						release()
						l.await(3, "account WHERE balance = 1", "each event must take effect once")
					})
				})
			}
		})
	}
}

// The server's timeouts are the call's, unless the service has shorter ones.
func TestTimeoutsOfATransaction(t *testing.T) {
	t.Parallel()
	detach := func(next outbox.Handler) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error { return next.Handle(context.WithoutCancel(ctx), e) })
	}
	for name, c := range map[string]struct {
		service    string
		timeout    time.Duration
		middleware []outbox.Middleware
		want       string
	}{
		"none":             {"0", time.Hour, nil, "BETWEEN '58min' AND '61min'"},
		"longer":           {"1d", time.Hour, nil, "BETWEEN '58min' AND '61min'"},
		"shorter":          {"70s", time.Hour, nil, "= '70s'"},
		"beyond the range": {"0", math.MaxInt64 / 2, nil, "> '24d'"},
		"no deadline":      {"1d", time.Hour, []outbox.Middleware{detach}, "= '1d'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLedger(t, 1)
			l.SetDefaults(t, "statement_timeout = '"+c.service+"'", "lock_timeout = '"+c.service+"'")
			l.config.HandlerTimeout = c.timeout
			l.Exec(t, createSeen)
			l.start(l.handler("pool", false, func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
				return exec(ctx, recordSeen)
			}), c.middleware...)
			l.await(1, fmt.Sprintf("seen WHERE statement %s AND lock %[1]s AND client_check = '50ms'", c.want),
				"the shorter of the two timeouts applies")
		})
	}
}

const (
	createSeen = `CREATE TABLE seen (place serial, tx bigint DEFAULT txid_current(),
		statement interval DEFAULT current_setting('statement_timeout')::interval,
		lock interval DEFAULT current_setting('lock_timeout')::interval,
		client_check text DEFAULT current_setting('client_connection_check_interval'))`
	recordSeen = "INSERT INTO seen DEFAULT VALUES"
)

// A statement that begins late must still end before the default deadlock_timeout of one second.
func TestSharedTimeoutsShrink(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pool", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			l := newLedger(t, 2)
			l.Exec(t, createSeen)
			l.start(l.handler(driver, true, func(ctx context.Context, exec execFunc, e *outbox.Event) error {
				if e.ID == 1 {
					return exec(ctx, recordSeen+"; SELECT pg_sleep(0.25)")
				}
				return exec(ctx, recordSeen)
			}))
			l.await(2, "seen", "both events must be handled")
			// On an overloaded machine the events end up in separate transactions.
			l.await(0, `seen first JOIN seen second USING (tx) WHERE first.place < second.place
				AND NOT (second.statement BETWEEN '1ms' AND '700ms' AND second.lock BETWEEN '1ms' AND '700ms')`,
				"the first handler has used 250 ms of the transaction's time")
		})
	}
}
