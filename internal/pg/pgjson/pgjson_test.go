package pgjson_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgjson"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestTimeEqualsTheDriversTime(t *testing.T) {
	t.Parallel()
	rows, _ := pgtest.Database(t).Pool.Query(t.Context(), `
		SELECT at, json_build_object('at', extract(epoch FROM at))
		FROM unnest('{NULL,infinity,-infinity,0044-03-15 BC,200000-01-01}'::timestamptz[] || ARRAY(
			SELECT generate_series('1900-01-01'::timestamptz, '2242-01-01', '30 days 1.234567 seconds'))) at`)
	var want pgtype.Timestamptz
	var row []byte
	_, err := pgx.ForEachRow(rows, []any{&want, &row}, func() error {
		var got struct{ At pgjson.Time }
		err := pgjson.Update(&got, row)
		if got.At.Valid != want.Valid || got.At.InfinityModifier != want.InfinityModifier || !got.At.Time.Equal(want.Time) {
			t.Errorf("%s is read as %v, want %v", row, got.At, want)
		}
		return err
	})
	expect.NoError(t, err)
}
