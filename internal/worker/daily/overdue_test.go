package daily

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// published returns a statement that inserts n events of one aggregate, of the given age.
func published(n, days int) string {
	return fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
		SELECT 'order', md5('')::uuid, 'Paid', '{}', t, t
		FROM generate_series(1, %d), (SELECT now() - interval '%d days') past (t);`, n, days)
}

func TestOverdue(t *testing.T) {
	t.Parallel()
	const (
		subscriber = `INSERT INTO events.outbox_group VALUES ('g', 1);
			INSERT INTO events.outbox_subscriber (name, group_name, since, types) VALUES ('g/s', 'g', now(), '{*}');`
		dead = `INSERT INTO events.outbox_owed
			SELECT id, 'g/s', aggregate_type, aggregate_id, false, 10, 'no', 'infinity' FROM events.outbox;`
		replayed = `INSERT INTO events.outbox_owed
			SELECT id, 'g/s', aggregate_type, aggregate_id, true FROM events.outbox ORDER BY id LIMIT 1;`
		behind  = `UPDATE events.outbox_subscriber SET since = '-infinity';`
		pending = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
			VALUES ('order', md5('')::uuid, 'Paid', '{}', '2020-01-01');`
		copied = `INSERT INTO audit.events
			SELECT id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, 0 FROM events.outbox;`
	)
	old := published(3, 90)
	db := pgtest.Database(t)
	for name, tt := range map[string]struct {
		setUp     string
		retention time.Duration
		want      bool
	}{
		"no events":                {},
		"within the grace":         {setUp: published(1, 36)},
		"after the grace":          {setUp: published(1, 38), want: true},
		"a short retention":        {setUp: published(1, 8), retention: time.Hour, want: true},
		"the longest retention":    {setUp: old, retention: math.MaxInt64},
		"dead letters":             {setUp: old + dead},
		"a replay":                 {setUp: old + replayed},
		"a group that is behind":   {setUp: old + behind},
		"pending events":           {setUp: pending},
		"no copy in the audit":     {setUp: old + audit.SQL()},
		"a copy in the audit":      {setUp: old + audit.SQL() + copied, want: true},
		"behind many dead letters": {setUp: published(1001, 90) + dead + old, want: true},
		"beyond the sample":        {setUp: published(Sample, -1) + old},
	} {
		tx, err := db.Pool.Begin(t.Context())
		expect.NoError(t, err)
		_, err = tx.Exec(t.Context(), subscriber+tt.setUp)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		got, err := Overdue(t.Context(), tx, tt.retention)
		if got != tt.want || err != nil {
			t.Errorf("%s: Overdue = %t, %v, want %t", name, got, err, tt.want)
		}
		expect.NoError(t, tx.Rollback(t.Context()))
	}
}
