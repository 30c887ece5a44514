package doctor

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/timeout"
)

// NewCommand returns `outbox doctor`.
func NewCommand(app *cli.App) *cobra.Command {
	var listenURL string
	var pooled bool
	limits := DefaultLimits
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the database and the workers, and suggest fixes",
		Long: `Check the database and the workers. Each problem comes with the command or the SQL
that fixes it. The exit code is 1 if there is a problem. Repeated findings are folded into one,
and -o json lists them all.

It changes nothing. It sends one notification, on a channel of its own.

It prints a note, which does not change the exit code, if one of the first 1,000 events is more than
a week past --retention.`,
		Example: `  outbox doctor
  outbox doctor --database-url postgres://app@pgbouncer:6432/billing --listen-url postgres://app@db:5432/billing
  outbox doctor -o json | jq -r '.findings[] | select(.result == "problem").do'`,
	}

	cmd.Flags().BoolVar(&pooled, "pooled", false, "check for workers with --pooled, which need no notifications")
	cmd.Flags().StringVar(&listenURL, "listen-url", "",
		"the workers' direct connection `URL`, if it differs from --database-url")
	cmd.Flags().Var((*flagtype.Duration)(&limits.Retention), "retention",
		"how long you keep delivered events; events that are a week older get a note")
	output := flagtype.AddOutput(cmd, "text", "json")
	var direct *database.Target
	check := func(*cobra.Command, []string) (err error) {
		if listenURL != "" {
			direct, err = database.Parse(listenURL, app.FlagSource("listen-url"))
		}
		return err
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		ctx, cancel := timeout.PerWait(ctx, database.QueryTimeout)
		defer cancel()
		e := NewExamination(target, limits)
		e.direct = cmp.Or(direct, target)
		e.pooled = pooled
		e.Run(ctx, Checks)
		var err error
		if output.Value == "json" {
			err = cli.OutputError(cli.WriteJSON(app.Stdout, e))
		} else {
			err = app.Printf("%s", e.Text(app.Screen()))
		}
		if n := e.Count(ResultProblem); n > 0 && err == nil {
			err = errors.New(screen.Count(n, "problem"))
		}
		return err
	})
}
