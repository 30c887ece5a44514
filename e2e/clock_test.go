package e2e_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestClockDiffers gives the database a clock that is ten minutes fast.
func TestClockDiffers(t *testing.T) {
	withoutPooler(t, "PgBouncer refuses the search_path that sets the clock")
	t.Parallel()
	db := pgtest.Database(t)
	for _, tt := range []struct{ name, url, reason string }{
		{"as the database's", db.URL, ""},
		{"ten minutes behind", db.ClockAhead(t, "10 minutes"), "this machine's clock is 10m0s behind the database's"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b := startWorker(t, outbox.Config{DatabaseURL: tt.url}, subscribeByName("test"))
			if h := b.Health(); !strings.HasPrefix(h.Reason, tt.reason) || h.Degraded != (tt.reason != "") {
				t.Errorf("%+v", h)
			}
		})
	}
}
