package run

import (
	"context"
	"errors"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/groups"
)

// drainOnce implements `outbox run --once`. It logs the result, because standard output may be a
// sink.
func drainOnce(ctx context.Context, worker *outbox.Worker, group string, log zerolog.Logger) error {
	result, err := worker.Drain(ctx)
	if errors.Is(err, outbox.ErrBusy) {
		return cli.WithExitCode(cli.ExitBusy, outbox.ErrBusy)
	}
	if err != nil && result.Delivered+result.Failed == 0 {
		return err
	}

	level := zerolog.InfoLevel
	if result.Failed+len(result.Waiting) > 0 {
		level = zerolog.WarnLevel
	}
	line := log.WithLevel(level).Int("delivered", result.Delivered).Int("failed", result.Failed)
	if !result.NextDue.IsZero() { // Round up, so that a run at that time finds the event due.
		line.Str("next_due", result.NextDue.Add(time.Second-1).Format(time.RFC3339))
	}
	if len(result.Waiting) > 0 {
		var names []string
		for _, name := range result.Waiting {
			names = append(names, groups.Stored(group, name))
		}
		line.Strs("waiting", names)
	}
	if err != nil {
		line.Msg("drain_incomplete")
		return err
	}
	line.Msg("drained")
	return nil
}
