package migrations

import (
	"context"
	"log/slog"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// logPrefix tells a service's log where a line comes from.
const logPrefix = "outbox migrate: "

type warningsKey struct{}

// WithWarnings returns a context in which [Apply], [Up], [Down] and [DownAll] call report with each
// warning, as one line. Without it, they log warnings with the default logger of log/slog.
//
// They warn if they wait for another process, if the schema is newer than this build, if a poller
// of your own could lose events after an adoption, and if pg_stats keeps users' data.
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

// withServerWarnings returns a copy of config that reports the warnings of our migrations, each
// once: a migration can run again while a table is locked.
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
		_, again := reported.LoadOrStore(notice.Message, true)
		if !again {
			warn(ctx, notice.Message+"; "+notice.Hint)
		}
	}
	return config
}
