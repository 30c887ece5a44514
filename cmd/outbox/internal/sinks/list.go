package sinks

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

// NewCommand returns `outbox sinks`.
func NewCommand(app *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "sinks",
		Short: "List the sinks of `outbox run` and their options",
		Long: `List the sinks of ` + "`outbox run`" + `, with the query parameters that their URLs
accept. Quote the URL, because a shell interprets "?" and "&".`,
		Example: `  outbox sinks
  outbox run --group relay --sink 'kafka://a:9092,b:9092/outbox.event.{aggregate_type}?create=true' --dry-run`,
		Args: cli.NoArguments,
		RunE: func(*cobra.Command, []string) error {
			var text strings.Builder
			text.WriteString("stdout                print each event as a line of JSON\nhttps://host/path     post each event; also http://\ndiscard               do nothing, for measurements\n")
			for _, s := range BrokerSchemes {
				fmt.Fprintf(&text, "\n%s\n", s.Example)
				for _, o := range s.Options {
					fmt.Fprintf(&text, "  %-15s %s", o.Name, o.Help)
					if o.Default != "" {
						fmt.Fprintf(&text, " (default %s)", o.Default)
					}
					text.WriteString("\n")
				}
			}
			return app.Printf("%s", &text)
		},
	}
}
