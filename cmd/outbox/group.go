package main

import "github.com/spf13/cobra"

func newGroupCommand(a *app) *cobra.Command {
	return group(&cobra.Command{
		Use:   "group",
		Short: "List the worker programs of the outbox, rename one, or remove it",
		Long: `List the groups of the outbox, rename one, or remove it. A group is one worker program with its replicas. A program
without --group is the unnamed group, which is written ''.`,
		Example: `  outbox group list
  outbox group rename '' billing
  outbox group forget search`,
	})
}
