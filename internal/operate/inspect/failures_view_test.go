package inspect_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// The view agrees with the model, and so with the lists and the status.
func TestFailuresView(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	m := seedModel(t, db)
	for condition, filter := range map[string]inspect.Filter{
		"dead": {State: states.Dead},
		"retry_count >= 10 AND published_at IS NULL": {State: states.Dead},
		"not dead": {State: states.Retrying},
		"retry_count > 0 AND isfinite(next_retry_at)": {State: states.Retrying},
		"last_error LIKE '%no route%'":                {ErrorContains: "no route"},
		"dead AND event_type = 'Paid'":                {State: states.Dead, EventType: "Paid"},
	} {
		rows, _ := db.Pool.Query(t.Context(), "SELECT id, subscriber FROM events.outbox_failures WHERE "+condition+" ORDER BY 1, 2")
		got, err := pgx.CollectRows(rows, pgx.RowToStructByPos[states.Part])
		_, want := m.matching(filter)
		if err != nil || len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s: %v\ngot  %v\nwant %v", condition, err, got, want)
		}
	}
}
