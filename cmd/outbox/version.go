package main

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/migrations"
)

// otherVersions returns a line for each Outbox module whose version differs from the CLI's. `go
// install` of an unreleased commit uses the latest version of the other modules.
func otherVersions(info *debug.BuildInfo) string {
	ours := strings.TrimSuffix(info.Main.Path, "cmd/outbox")
	var lines strings.Builder
	for _, m := range info.Deps {
		downloaded := m.Sum != "" // A module in the same checkout has no checksum.
		if downloaded && strings.HasPrefix(m.Path+"/", ours) && m.Version != info.Main.Version {
			fmt.Fprintf(&lines, "with   %s %s\n", m.Path, m.Version)
		}
	}
	return lines.String()
}

func newVersionCommand(app *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the CLI's version and the required schema version",
		Example: "  outbox version",
		Args:    cli.NoArguments,
		RunE: func(*cobra.Command, []string) error {
			info, _ := debug.ReadBuildInfo()
			return app.Printf("outbox %s\ngo     %s %s/%s\nschema %d\n%s",
				cli.Version(), runtime.Version(), runtime.GOOS, runtime.GOARCH, migrations.Latest, otherVersions(info))
		},
	}
}
