package main

import (
	_ "embed"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/migrations"
)

//go:embed go.mod
var goMod string

// otherVersions returns a line for each Outbox module that does not belong to the CLI's version.
// `go install` of an unreleased commit uses the latest version of the other modules. A release
// without a tag requires them at its parent commit, which has the same code.
func otherVersions(info *debug.BuildInfo, requirements string) string {
	ours := strings.TrimSuffix(info.Main.Path, "cmd/outbox")
	var lines strings.Builder
	for _, m := range info.Deps {
		downloaded := m.Sum != "" // A module in the same checkout has no checksum.
		belongs := m.Version == info.Main.Version || strings.Contains(requirements, m.Path+" "+m.Version+"\n")
		if downloaded && strings.HasPrefix(m.Path+"/", ours) && !belongs {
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
				release.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH, migrations.Latest, otherVersions(info, goMod))
		},
	}
}
