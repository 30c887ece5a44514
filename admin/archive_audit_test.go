package admin_test

import (
	"context"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const threeOldEvents = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
	SELECT 'order', md5('')::uuid, 'Paid', '{}', '2001-01-01' FROM generate_series(1, 3);`

func TestArchiveFollowsTheAudit(t *testing.T) {
	t.Parallel()
	firstIsCopied := audit.SQL() + `INSERT INTO audit.events
		SELECT id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, 0
		FROM events.outbox ORDER BY id LIMIT 1;`
	all := func(context.Context, pgx.Tx, []int64) ([]int64, error) { return []int64{1, 2, 3}, nil }
	for name, c := range map[string]struct {
		setUp   string
		allow   admin.AllowFunc
		deleted int64
	}{
		"no audit":               {"", nil, 3},
		"one copy":               {firstIsCopied, nil, 1},
		"Allow cannot overrule":  {firstIsCopied, all, 1},
		"the audit was given up": {firstIsCopied + "ALTER TABLE audit.events RENAME TO former", nil, 3},
		"another team's table":   {"CREATE SCHEMA audit; CREATE TABLE audit.events (who text)", nil, 3},
	} {
		db := pgtest.Database(t)
		db.Exec(t, threeOldEvents+c.setUp)
		got, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{Allow: c.allow})
		expect.NoError(t, err)
		expect.Equal(t, name, got, admin.Archived{Events: c.deleted, Withheld: 3 - c.deleted})
	}
}

func TestArchiveFailsIfItCannotReadTheAudit(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, as := db.AsWorker(t)
	db.Exec(t, threeOldEvents+audit.SQL()+"GRANT DELETE ON events.outbox TO "+role)
	got, err := admin.Archive(t.Context(), as.Connect(t), admin.ArchiveOptions{})
	expect.Error(t, err, "GRANT USAGE ON SCHEMA audit")
	expect.Equal(t, "the result", got, admin.Archived{})
}

func TestCopyLinesRefusesAPipe(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, threeOldEvents)
	reader, writer, err := os.Pipe()
	expect.NoError(t, err)
	defer reader.Close()
	defer writer.Close()
	got, err := admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{Copy: admin.CopyLines(writer)})
	expect.Error(t, err, "sync")
	expect.Equal(t, "the result", got, admin.Archived{})
}
