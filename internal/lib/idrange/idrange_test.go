package idrange_test

import (
	"math"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/idrange"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestTheServerReadsTheSameIDs(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := []int64{math.MinInt64, math.MinInt64 + 1, -1, 0, 1, math.MaxInt64 - 1, math.MaxInt64}
	check := func(spans []idrange.Span, want []int64) {
		t.Helper()
		text := idrange.Multirange(spans)
		var got []int64
		err := db.Pool.QueryRow(t.Context(),
			"SELECT ARRAY(SELECT id FROM unnest($1::bigint[]) id WHERE id <@ $2::text::int8multirange)", ids, text).Scan(&got)
		expect.NoError(t, err)
		expect.List(t, text, got, want)
	}
	check(nil, nil)
	check([]idrange.Span{{First: -1, Last: -1}, {First: 1, Last: 2}}, []int64{-1, 1})
	for first := range ids {
		for last := first; last < len(ids); last++ {
			check([]idrange.Span{{First: ids[first], Last: ids[last]}}, ids[first:last+1])
		}
	}
}
