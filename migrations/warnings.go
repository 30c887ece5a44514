package migrations

import (
	"context"
	"log/slog"
)

// logPrefix tells a service's log where a line comes from.
const logPrefix = "outbox migrate: "

type warningsKey struct{}

// WithWarnings returns a context in which [Apply], [Up], [Down] and [DownAll] call report with each
// warning, as one line. Without it, they log warnings with the default logger of log/slog.
//
// They warn if they wait for another process, if the schema is newer than this build, and if a
// poller of your own could lose events after an adoption.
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
