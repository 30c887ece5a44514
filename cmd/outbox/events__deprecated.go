package main

import (
	"github.com/spf13/cobra"
)

// NewDeprecatedListCommand returns `outbox list`.
func NewDeprecatedListCommand(app *App) *cobra.Command {
	cmd := newListCommand(app, "")
	cmd.Hidden = true
	cmd.Long = "Deprecated: use `outbox events list`, which does the same."
	return cmd
}
