package pgsession_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestStartupStatementIsPreparedAtItsThirdRun(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	for name, c := range map[string]struct {
		db   *pgtest.DB
		wrap func(*pgx.Conn) eventsdb.DBTX
	}{
		"owner behind a proxy": {db.At(db.LikeNeon(t)), pgsession.Pinned},
		"pool":                 {db, func(conn *pgx.Conn) eventsdb.DBTX { return pgsession.Statements(conn) }},
	} {
		address, meter := c.db.Metered(t)
		q := eventsdb.New(c.wrap(connect(t, pgsession.Config(parse(t, address), "owner"))))
		want := []int{1, 1, 2, 1}
		var got []int
		for range want {
			meter.Reset()
			_, err := q.ServerTime(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, meter.Read().Total().RoundTrips)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the runs took %v round trips, want %v", name, got, want)
		}
	}
}

func TestStartupStatementAfterAChangeOfDateStyle(t *testing.T) {
	t.Parallel()
	conn := connect(t, pgsession.Dedicated(parse(t, pgtest.EmptyDatabase(t).URL)))
	_, err := conn.Exec(t.Context(), "SET DateStyle = German")
	if err != nil {
		t.Fatal(err)
	}
	_, err = eventsdb.New(pgsession.Statements(conn)).ServerTime(t.Context())
	if err != nil {
		t.Errorf("reading a time returned %v, want no error", err)
	}
}
