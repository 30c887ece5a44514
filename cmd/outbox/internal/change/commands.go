package change

import (
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/operate/states"
)

// EventsCommands returns the subcommands of `outbox events` that change events.
func EventsCommands(app *cli.App) []*cobra.Command {
	return []*cobra.Command{newRetryCommand(app, ""), newDiscardCommand(app), newResendCommand(app), newPassCommand(app)}
}

// DeadCommands returns the subcommands of `outbox dead` that change dead letters.
func DeadCommands(app *cli.App) []*cobra.Command {
	return []*cobra.Command{newRetryCommand(app, states.Dead), newDiscardCommand(app)}
}
