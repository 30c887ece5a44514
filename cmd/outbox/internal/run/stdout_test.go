package run

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitUntilSettled(t *testing.T) {
	t.Parallel()
	took := func(t *testing.T, ended <-chan error, unsettled func() int) (d time.Duration) {
		t.Helper()
		synctest.Test(t, func(*testing.T) {
			// The synctest clock advances only while all goroutines are blocked.
			began := time.Now()
			waitUntilSettled(ended, unsettled)
			d = time.Since(began)
		})
		return d
	}
	t.Run("is over as soon as nothing is unsettled", func(t *testing.T) {
		t.Parallel()
		left := 3
		if d := took(t, nil, func() int { left--; return left }); d != 2*settlePollInterval {
			t.Errorf("took %s", d)
		}
	})
	t.Run("does not last for ever where the database is gone", func(t *testing.T) {
		t.Parallel()
		if d := took(t, nil, func() int { return 1 }); d != settleTimeout {
			t.Errorf("took %s", d)
		}
	})
	t.Run("is over with the worker", func(t *testing.T) {
		t.Parallel()
		ended := make(chan error)
		close(ended)
		if d := took(t, ended, func() int { return 1 }); d != 0 {
			t.Errorf("took %s", d)
		}
	})
}
