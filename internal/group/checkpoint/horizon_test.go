package checkpoint

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

func TestHorizon(t *testing.T) {
	reading := func(server, lastValue int64, holders ...string) eventsdb.PublishersRow {
		return eventsdb.PublishersRow{Server: pgtype.Timestamptz{Time: time.Unix(server, 0), Valid: true}, LastValue: lastValue, Holders: holders}
	}
	var h Horizon
	for _, step := range []struct {
		name    string
		reading eventsdb.PublishersRow
		wait    bool
		want    int64
	}{
		{"nobody is publishing", reading(1, 10), true, 10},
		{"an open transaction may have any later id", reading(1, 20, "a"), true, 10},
		{"it is still open", reading(1, 30, "a", "b"), false, 10},
		{"a transaction that began later holds nothing back", reading(1, 40, "b"), false, 20},
		{"the sequence was set back", reading(1, 15, "c"), false, 0},
		{"its publisher has ended", reading(1, 18), false, 15},
		{"another server may give the same ids", reading(2, 50, "d"), false, 0},
	} {
		h.record(step.reading, step.wait)
		if h.ID() != step.want {
			t.Fatalf("%s: the horizon is %d, want %d", step.name, h.ID(), step.want)
		}
	}
}
