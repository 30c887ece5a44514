package inspect

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Arbitrary text either parses or returns ErrInvalidCursor, and every position survives a round
// trip through its cursor.
func FuzzScheduledCursor(f *testing.F) {
	f.Add("remind/17,a", uint32(1_800_000_000))
	f.Add(",,,", uint32(0))
	f.Fuzz(func(t *testing.T, text string, seconds uint32) {
		if _, err := parseScheduledPosition(text); err != nil && !errors.Is(err, ErrInvalidCursor) {
			t.Errorf("%q: %v", text, err)
		}

		at := func(microseconds int64) pgtype.Timestamptz {
			return pgtype.Timestamptz{Time: time.Unix(int64(seconds), 1000*microseconds).UTC(), Valid: true}
		}
		cursor := scheduledCursor(eventsdb.ScanScheduledRow{NextAt: at(2), DueAt: at(1), ScheduledAt: at(0), Key: text})
		got, err := parseScheduledPosition(cursor)
		if err != nil || got != (scheduledPosition{at(2), at(1), at(0), text}) {
			t.Errorf("%q: got %v, %v", cursor, got, err)
		}
	})
}
