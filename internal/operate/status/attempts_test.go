package status_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestStatusKnowsWhetherTheLatestAttemptCounted(t *testing.T) {
	t.Parallel()
	type attempt struct {
		error string
		free  bool
	}
	const tooMany = "429 Too Many Requests"
	for name, tt := range map[string]struct {
		retryCount int
		lastError  string
		history    []attempt
		uncounted  bool
	}{
		"a plain error that quotes a 429": {retryCount: 2, lastError: tooMany, history: []attempt{{tooMany, false}, {tooMany, false}}},
		"no history":                      {retryCount: 1, lastError: tooMany},
		"the history lags":                {retryCount: 2, lastError: tooMany, history: []attempt{{"oops", false}}},
		"the history lags after a free attempt": {
			retryCount: 2, lastError: "oops", history: []attempt{{"oops", false}, {"oops", true}},
		},
		"counted after a free attempt": {retryCount: 1, lastError: "oops", history: []attempt{{"oops", true}, {"oops", false}}},
		"never counted":                {lastError: "slow down", uncounted: true},
		"throttled after a failure":    {retryCount: 1, lastError: "slow down", history: []attempt{{"oops", false}}, uncounted: true},
		"an outage after a failure": {
			retryCount: 1, lastError: "oops", history: []attempt{{"oops", false}, {"oops", true}}, uncounted: true,
		},
		"a retried dead letter is throttled": {retryCount: 10, lastError: "slow down", history: []attempt{{"oops", false}}, uncounted: true},
	} {
		for _, subscriber := range []string{"mail", "bill/mail"} {
			t.Run(name+", "+subscriber, func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				fixture.AddSubscribers(t, db, subscriber)
				fakeWorker(t, db, int16(strings.Count(subscriber, "/")), 1, pgnames.Partitions)
				failure := fmt.Sprintf("%d, '%s', now() + interval '1 h'", tt.retryCount, tt.lastError)
				id := fixture.AddEvent(t, db, 1, fixture.IsPending)
				if subscriber == "mail" {
					db.Exec(t, "UPDATE events.outbox SET (retry_count, last_error, next_retry_at) = ("+failure+")")
				} else {
					fixture.AddOwedFailure(t, db, subscriber, id, failure)
				}
				const record = `INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, free)
					VALUES ($1, $2, clock_timestamp(), 1, $3, $4)`
				for _, a := range tt.history {
					db.Exec(t, record, id, subscriber, a.error, a.free)
				}
				db.Exec(t, record, id, "other/subscriber", "its own error", false)

				problems := fixture.ReadOverview(t, db).Problems
				for _, p := range problems {
					if p.Event == id && p.Uncounted == tt.uncounted && len(p.Errors) == 1 {
						return
					}
				}
				t.Errorf("want a failure with Uncounted = %t, got %+v", tt.uncounted, problems)
			})
		}
	}
}
