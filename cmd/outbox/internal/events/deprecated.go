package events

import (
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

// NewDeprecatedListCommand returns `outbox list`.
func NewDeprecatedListCommand(app *cli.App) *cobra.Command {
	cmd := newListCommand(app, "")
	cmd.Hidden = true
	cmd.Long = "Deprecated: use `outbox events list`, which does the same."
	return cmd
}
