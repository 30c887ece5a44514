package events

import (
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

// NewDeprecatedListCommand returns `outbox list`. Only the help mentions the deprecation, because
// cobra's warning would end up in output that scripts parse.
func NewDeprecatedListCommand(app *cli.App) *cobra.Command {
	cmd := newListCommand(app, "")
	cmd.Hidden = true
	cmd.Long = cmd.Short + ". Deprecated: use `outbox events list`, which does the same."
	return cmd
}
