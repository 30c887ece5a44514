package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// aggregateKeys is a FROM list of types and keys, many of which are almost UUIDs.
const aggregateKeys = `unnest(ARRAY['order', 'a/b', '주문', '', NULL]) type,
	generate_series(1, 144) n,
	CAST(md5(n::text)::uuid AS text) u,
	unnest(ARRAY[
		n::text, (-n)::text, 'order-' || n, repeat(chr(n), n), chr(127744 + n), '', NULL,
		u, upper(u), '{' || u || '}', replace(u, '-', ''), u || chr(n), chr(n) || u,
		left(u, n % 36), overlay(u PLACING chr(n) FROM n % 36 + 1)
	]) key`

// TestAggregateIDsNeverChange compares events.aggregate_id with its first definition. A changed id
// would split an aggregate, and so break its order.
func TestAggregateIDsNeverChange(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, `
		CREATE TABLE ids AS
		SELECT type, key, events.aggregate_id(type, key) AS id
		FROM `+aggregateKeys)
	down(t, db, 15)
	changed := query[[]string](t, db, `
		SELECT array_agg(format('%L, %L', type, key)) FROM ids
		WHERE id IS DISTINCT FROM events.aggregate_id(type, key)`)
	if len(changed) > 0 {
		t.Errorf("%d ids have changed, such as that of %s", len(changed), changed[0])
	}
}
