package migrations

import (
	"context"
	"log/slog"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// logPrefix identifies this package's messages in a service's log.
const logPrefix = "outbox migrate: "

type warningsKey struct{}

// WithWarnings returns a context in which [Apply], [Up], [Down] and [DownAll] call report with each
// warning, as one line. Without it, they log warnings with the default logger of log/slog.
//
// They warn when they wait for another process, when the schema is newer than this build, when your
// own poller could lose events after an adoption, when public ids change, when user data remains in
// pg_stats, and when a rollback ends `outbox protect`.
func WithWarnings(ctx context.Context, report func(warning string)) context.Context {
	return context.WithValue(ctx, warningsKey{}, report)
}

func warn(ctx context.Context, warning string) {
	report, _ := ctx.Value(warningsKey{}).(func(string))
	if report == nil {
		slog.WarnContext(ctx, logPrefix+warning)
		return
	}
	report(warning)
}

// statisticsRemain is the SQLSTATE of the warnings of events.outbox_drop_statistics.
const statisticsRemain = "01OB1"

// withServerWarnings returns a copy of config that reports the warnings that the migrations raise
// on the server. It reports each only once, because a migration is retried while a table is locked.
func withServerWarnings(ctx context.Context, config *pgx.ConnConfig) *pgx.ConnConfig {
	config = config.Copy()
	next := config.OnNotice
	var reported sync.Map
	config.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
		if next != nil {
			next(conn, notice)
		}
		if notice.Code != statisticsRemain {
			return
		}
		_, seen := reported.LoadOrStore(notice.Message, true)
		if !seen {
			warn(ctx, notice.Message+"; "+notice.Hint)
		}
	}
	return config
}
