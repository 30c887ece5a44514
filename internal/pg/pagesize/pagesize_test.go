package pagesize

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/errtext"
)

func TestOnlyTimeoutsShrinkAPage(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]int{
		nil:                              1000,
		errors.New("connection refused"): 1000,
		&pgconn.PgError{Code: errtext.LockNotAvailable}:   1000,
		&pgconn.PgError{Code: errtext.QueryCanceled}:      250,
		fmt.Errorf("write: %w", context.DeadlineExceeded): 250,
	} {
		var limit Limit
		limit.Next(1000)
		shrunk := limit.Record(err)
		got := limit.Next(1000)
		if got != want || shrunk != (want < 1000) {
			t.Errorf("after %v the page has %d rows, want %d; shrunk: %t", err, got, want, shrunk)
		}
	}
}

// Most pages must succeed on a server that times out above 30 rows. Once the server recovers, the
// pages must return to their full size.
func TestPagesFollowTheServer(t *testing.T) {
	t.Parallel()
	var limit Limit
	run := func(pages, manages int) (timeouts, last int) {
		for range pages {
			var err error
			last = limit.Next(10_000)
			if last > manages {
				err = context.DeadlineExceeded
				timeouts++
			}
			limit.Record(err)
		}
		return timeouts, last
	}
	timeouts, _ := run(1000, 30)
	if timeouts > 50 {
		t.Errorf("%d of 1,000 pages have timed out", timeouts)
	}
	_, last := run(100, 0)
	if last != 1 {
		t.Errorf("in an outage the page has %d rows", last)
	}
	_, last = run(250, 10_000)
	if last != 10_000 {
		t.Errorf("after the outage the page has %d rows", last)
	}
}
