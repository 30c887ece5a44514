package history

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestRecoveryWaitsForTheStatistics(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var log strings.Builder
	r := New(Config{
		DB:    db.Pool,
		Ahead: func() time.Duration { return 0 },
		Away:  func() map[string]Away { return nil },
		Log:   zerolog.New(&log),
	})
	r.Published(1)
	for _, step := range []struct {
		alter      string
		recoveries int
	}{
		{"ADD CONSTRAINT broken CHECK (false)", 0},
		{"DROP CONSTRAINT broken", 1},
	} {
		if _, err := db.Pool.Exec(t.Context(), "ALTER TABLE events.outbox_minute "+step.alter); err != nil {
			t.Fatal(err)
		}
		for n := range 2 * statsEvery {
			r.write(t.Context(), n%statsEvery == 0)
		}
		text := log.String()
		if strings.Count(text, "history_failing") != 1 || strings.Count(text, "history_recovered") != step.recoveries {
			t.Fatalf("after %s, want 1 failure and %d recoveries:\n%s", step.alter, step.recoveries, text)
		}
	}
}
