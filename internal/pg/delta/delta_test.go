package delta

import (
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/backlogs"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const query = `-- name: Example :many
SELECT n, NULLIF(repeat('é', n), '') AS text, ARRAY[n] AS list FROM unnest($1::int[]) n
`

type example struct {
	n    int32
	text *string
	list []int32
}

func readExamples(ctx context.Context, db pgsession.Pool, numbers []int) ([]example, error) {
	rows, err := Statements(pgsession.Statements(db)).Query(ctx, query, numbers)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (e example, err error) {
		err = row.Scan(&e.n, &e.text, &e.list)
		return e, err
	})
}

func readCached(t *testing.T, c *Cache, db pgsession.Pool, numbers []int) (got []example) {
	t.Helper()
	err := c.Read(t.Context(), func(ctx context.Context) (err error) {
		got, err = readExamples(ctx, db, numbers)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// The results grow, shrink, become empty and repeat rows.
func TestResultEqualsThatOfTheQuery(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pooled, err := pgxpool.New(t.Context(), db.PgBouncer(t, "pool_mode = transaction").URL)
	if err != nil {
		t.Fatal(err)
	}
	defer pooled.Close()
	random := rand.New(rand.NewPCG(1, 0))
	var c Cache
	var numbers []int
	for range 300 {
		from := random.IntN(len(numbers) + 1)
		to := from + random.IntN(len(numbers)-from+1)
		numbers = slices.Replace(numbers, from, to, random.Perm(8)[:random.IntN(3)]...)
		want, err := readExamples(t.Context(), db.Pool, numbers)
		if err != nil {
			t.Fatal(err)
		}
		got := readCached(t, &c, pooled, numbers)
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("rows = %v, want %v", got, want)
		}
	}
}

func TestOnlyChangedRowsAreSent(t *testing.T) {
	t.Parallel()
	pool, meter := backlogs.MeteredPool(t, pgtest.Database(t))
	numbers := rand.New(rand.NewPCG(1, 0)).Perm(500)
	var c Cache
	readCached(t, &c, pool, numbers)
	meter.Reset()
	readCached(t, &c, pool, append(numbers[1:], -1))
	if got := meter.Read(); got.Total().Bytes > 250 {
		t.Errorf("one row has gone and one has come: want at most 250 bytes, got\n%s", got)
	}
}
