package actions_test

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// ofOtherType gives an event a type that the subscribers of registerSubscribers do not want.
const ofOtherType = "event_type = 'Other'"

// Retried.Overtaken counts only the later events that the same subscriber has really received.
func TestRetryWarnsOnlyOfEventsThatOvertook(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsDead, fixture.IsPublished, fixture.IsPublished, ofOtherType, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "mail", "search/held", "search/ahead")
	fixture.AddOwedRow(t, db, 2, "mail", fixture.OwedWaiting) // This row also keeps event 3 outstanding for mail.
	fixture.AddOwedFailure(t, db, "search/held", 1, fixture.OwedRetrying)
	fixture.AddOwedFailure(t, db, "search/ahead", 1, fixture.OwedDead)
	fixture.MarkHandled(t, db, "search/ahead", 2, 3, 4, 5)

	for subscriber, want := range map[string]int64{"": 0, "search/held": 0, "search/ahead": 3} {
		done, err := actions.Retry(t.Context(), db.Pool, []states.Part{{Event: 1, Subscriber: subscriber}}, actions.Order{})
		if err != nil || done.Parts != 1 || done.Overtaken[1] != want {
			t.Errorf("%q: %+v, %v; want %d later events", subscriber, done, err, want)
		}
	}
}

// Each retried event has its own look-ahead, however far apart the events of a retry are.
func TestOvertakenCountsWithinTheLookAhead(t *testing.T) {
	t.Parallel()
	const events = 700
	for _, distance := range []int64{2, 7, actions.LookAhead - 1, actions.LookAhead, actions.LookAhead + 1, actions.LookAhead + 2, 333} {
		db := pgtest.Database(t)
		// Two aggregates alternate, so the events of each are two ids apart.
		isDeadAt := func(id int64) bool { return id/2%distance == 0 }
		db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
			SELECT i, 'order', md5((i % 2)::text)::uuid, 'Placed', '{}', CASE WHEN i / 2 % $2 > 0 THEN now() END
			FROM generate_series(1, $1::int) i`, events, distance)
		db.Exec(t, "UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE published_at IS NULL")

		want := make(map[int64]int64)
		for id := int64(1); id <= events; id++ {
			for later := id + 2; later <= min(events, id+2*actions.LookAhead); later += 2 {
				if isDeadAt(id) && !isDeadAt(later) {
					want[id]++
				}
			}
		}
		done, err := actions.Retry(t.Context(), db.Pool, fixture.FindParts(t, db.Pool, inspect.Filter{State: states.Dead}), actions.Order{})
		if err != nil || !maps.Equal(done.Overtaken, want) {
			t.Errorf("one dead letter in %d events: got %v, %v; want %v", distance, done.Overtaken, err, want)
		}
	}
}

// An action handles each aggregate in at most two transactions, which keeps its cost linear.
// The events of an aggregate must still become due in their order.
func TestActionsKeepAggregatesTogether(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fixture.RegisterSubscribers(t, db, "shop/mail", "search/index")
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', md5((i % 37)::text)::uuid, 'Placed', '{}' FROM generate_series(1, 1200) i`)
	o := bulkOperator{ctx: t.Context(), db: db.Pool}
	withdraw := func() (int, error) { return o.withdraw(states.Unpublished) }
	retryWithdrawn := func() (int, error) { return o.retryMatches(inspect.Filter{State: states.InWithdrawal}) }
	for _, act := range []func() (int, error){withdraw, retryWithdrawn, o.pass, o.retry} {
		changed, err := act()
		if err != nil || changed != 2400 {
			t.Fatalf("changed %d deliveries, want 2400: %v", changed, err)
		}
	}

	spread := fixture.QueryValue[int](t, db, `SELECT max(batches) FROM (
		SELECT count(DISTINCT a.done_at) AS batches
		FROM events.outbox_action a JOIN events.outbox e ON e.id = ANY (a.outbox_ids)
		GROUP BY a.id, e.aggregate_id) aggregates`)
	if spread > 2 {
		t.Errorf("an aggregate was in %d transactions of one action, want at most 2", spread)
	}
	early := fixture.QueryValue[int](t, db, `SELECT count(*) FILTER (WHERE early) FROM (
		SELECT next_retry_at <= lag(next_retry_at) OVER (PARTITION BY subscriber, aggregate_id ORDER BY outbox_id) AS early
		FROM events.outbox_owed) deliveries`)
	if early > 0 {
		t.Errorf("%d deliveries are due before an earlier event of their aggregate", early)
	}
}

// The unnamed group's only subscriber has owed rows too, and the event's row mirrors them.
func TestActionsInTheUnnamedGroup(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "mail")
	fixture.EndRowReaders(t, db)
	o := bulkOperator{ctx: t.Context(), db: db.Pool}
	if err := o.giveUp(); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		act    func() (int, error)
		owed   []string
		mirror string
	}{
		{o.retry, []string{"1 mail"}, "due"},
		{o.pass, []string{"1 mail dead"}, "dead"},
		{o.discard, nil, "none"},
	} {
		if changed, err := step.act(); err != nil || changed != 1 {
			t.Fatalf("changed %d deliveries, want 1: %v", changed, err)
		}
		assertOwedRows(t, db, step.owed...)
		mirror := fixture.QueryValue[string](t, db, `SELECT CASE WHEN next_retry_at IS NULL THEN 'none'
			WHEN isfinite(next_retry_at) THEN 'due' ELSE 'dead' END FROM events.outbox WHERE published_at IS NULL`)
		if mirror != step.mirror {
			t.Errorf("the event's failure is %s, want %s", mirror, step.mirror)
		}
	}
}

// A replay continues after a passed event. The pending events need no owed rows.
func TestPassContinuesAReplay(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPending, ofOtherType, fixture.IsDead, fixture.IsPending, fixture.IsPending)
	var parts []states.Part
	for _, name := range []string{"mail", "search/index", "search/replayed"} {
		fixture.RegisterSubscribers(t, db, name)
		fixture.AddOwedFailure(t, db, name, 1, fixture.OwedRetrying)
		parts = append(parts, states.Part{Event: 1, Subscriber: name})
	}
	fixture.MarkHandled(t, db, "search/replayed", 2, 3, 4, 5)
	db.Exec(t, "UPDATE events.outbox_owed SET onward = true WHERE subscriber = 'search/replayed'")

	if n, err := actions.Pass(t.Context(), db.Pool, parts, actions.Order{}); err != nil || n.Parts != 3 {
		t.Fatal(n, err)
	}
	assertOwedRows(t, db, "1 mail dead", "1 search/index dead", "1 search/replayed dead", "3 search/replayed onward")
}

// Replay and Resend skip events that the subscriber does not want or has not handled yet.
func TestReplayAndResendTakeWhatASubscriberHasHad(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, ofOtherType+", "+fixture.IsPublished, fixture.IsPublished, fixture.IsPending, fixture.IsPending)
	fixture.RegisterSubscribers(t, db, "mail", "search/index")
	fixture.MarkHandled(t, db, "search/index", 1, 3, 4)

	var shown []actions.Replayed
	done, err := actions.ReplayWithProgress(t.Context(), db.Pool, "search/index", actions.ReplayOptions{}, func(done, all actions.Replayed) {
		shown = append(shown, done, all)
	})
	if want := (actions.Replayed{Events: 2, Aggregates: 1}); err != nil || !reflect.DeepEqual(done, want) ||
		!reflect.DeepEqual(shown, []actions.Replayed{want, want}) {
		t.Errorf("%+v after %+v, %v", done, shown, err)
	}
	assertOwedRows(t, db, "3 search/index onward")

	db.Exec(t, "DELETE FROM events.outbox_owed")
	if _, err := actions.Resend(t.Context(), db.Pool, []int64{1, 2, 3}, "", actions.Order{}); err != nil {
		t.Fatal(err)
	}
	assertOwedRows(t, db, "2 mail", "3 search/index")
}

// Events 2 and 4 must stay in the table, because the group "search" has not received them.
func TestDiscardAndArchiveKeepWhatAGroupLacks(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsDead, fixture.IsDead, fixture.IsPublished, fixture.IsPublished, ofOtherType+", "+fixture.IsPublished)
	fixture.RegisterSubscribers(t, db, "mail", "search/index")
	fixture.MarkHandled(t, db, "search/index", 1, 3)
	var copied []int64
	keep := func(_ context.Context, _ pgx.Tx, ids []int64) error {
		copied = append(copied, ids...)
		return nil
	}

	n, err := actions.Discard(t.Context(), db.Pool, []states.Part{{Event: 1}, {Event: 2}}, keep, actions.Order{})
	if err != nil || n != 2 {
		t.Fatal(n, err)
	}
	done, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{Retention: time.Microsecond, Copy: keep})
	if err != nil || done.Events != 2 {
		t.Fatal(done, err)
	}
	left := fixture.QueryValue[[]int64](t, db, "SELECT array_agg(id ORDER BY id) FROM events.outbox WHERE published_at IS NOT NULL")
	if !slices.Equal(copied, []int64{1, 2, 3, 5}) || !slices.Equal(left, []int64{2, 4}) {
		t.Errorf("copied %v, and left %v as published", copied, left)
	}
}

// A replay waits for an event that an archive run is deleting, and then starts at the next event.
func TestReplayBesideAnArchive(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, "published_at = now() - interval '1 year'", fixture.IsPublished)
	fixture.RegisterSubscribers(t, db, "mail")
	replayed := make(chan error, 1)
	_, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{Copy: func(ctx context.Context, tx pgx.Tx, _ []int64) error {
		go func() {
			_, err := actions.Replay(ctx, db.Pool, "mail", actions.ReplayOptions{})
			replayed <- err
		}()
		pgtest.Eventually(t, func() error {
			return tx.QueryRow(ctx, "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))").Scan()
		})
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := <-replayed; err != nil {
		t.Fatal(err)
	}
	assertOwedRows(t, db, "2 mail onward")
}

// Retrying a Part that names no subscriber retries the event for the row readers. Failures in a
// named group must not affect the progress that Follow reports.
func TestFollowAWholeEventOfRowReaders(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsDead, fixture.IsDead, fixture.IsDead)
	fixture.RegisterSubscribers(t, db, "crm", "mail", "search/index")
	done, err := actions.Retry(t.Context(), db.Pool, []states.Part{{Event: 1}, {Event: 2}, {Event: 3}}, actions.Order{})
	if err != nil {
		t.Fatal(err)
	}

	fixture.AddOwedRow(t, db, 1, "mail", fixture.OwedDead)
	fixture.AddOwedRow(t, db, 2, "search/index", fixture.OwedDead)
	fixture.AddOwedFailure(t, db, "search/index", 3, fixture.OwedDead)
	db.Exec(t, "INSERT INTO events.outbox_attempt SELECT outbox_id, subscriber, now(), 1, last_error FROM events.outbox_owed")
	p, err := inspect.Follow(t.Context(), db.Pool, done.Action)
	if err != nil || p.Failed != 1 || p.Published != 1 || p.Left != 1 {
		t.Errorf("got %+v, error %v", p, err)
	}
}

// A deploy that drops an event's type moves the dead letter from the event's row to an owed row.
func TestFollowAWholeEventThatWasPassedAndMovedToOwedRows(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsDead, fixture.IsDead)
	fixture.RegisterSubscribers(t, db, "crm", "mail")
	parts := []states.Part{{Event: 1}, {Event: 2}}
	done, err := actions.Retry(t.Context(), db.Pool, parts, actions.Order{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = actions.Pass(t.Context(), db.Pool, parts, actions.Order{})
	if err != nil {
		t.Fatal(err)
	}

	db.Exec(t, "UPDATE events.outbox SET next_retry_at = NULL")
	fixture.AddOwedRow(t, db, 1, "mail", fixture.OwedDead)
	fixture.AddOwedRow(t, db, 2, "mail", fixture.OwedDead)
	fixture.AddOwedRow(t, db, 2, "crm", fixture.OwedWaiting)
	p, err := inspect.Follow(t.Context(), db.Pool, done.Action)
	if err != nil || p.Stopped != 1 || p.Left != 1 {
		t.Errorf("got %+v, error %v, want 1 stopped and 1 left", p, err)
	}
}

func TestFollowADeliveryThatWaitsForAStandby(t *testing.T) {
	t.Parallel()
	db := fixture.DatabaseWithEvents(t, fixture.IsPublished)
	fixture.RegisterSubscribers(t, db, "shop/crm")
	fixture.AddOwedRow(t, db, 1, "shop/standby", fixture.OwedDead)
	done, err := actions.Retry(t.Context(), db.Pool, []states.Part{{Event: 1, Subscriber: "shop/standby"}}, actions.Order{})
	if err != nil {
		t.Fatal(err)
	}

	fixture.RegisterSubscribers(t, db, "shop/newcomer")
	p, err := inspect.Follow(t.Context(), db.Pool, done.Action)
	if err != nil || p.Published != 0 || p.Left != 1 {
		t.Errorf("got %+v, error %v, want 1 left", p, err)
	}
}
