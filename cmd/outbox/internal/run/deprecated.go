package run

import (
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/poller"
)

// addLaneCapFlag adds `run --lane-cap`. Only the help mentions the deprecation, because cobra's
// warning would end up in output that scripts parse.
func addLaneCapFlag(cmd *cobra.Command, c *outbox.Config) {
	//lint:ignore SA1019 the flag is deprecated with its field
	value := (*flagtype.PositiveInt)(&c.LaneCap)
	*value = poller.DefaultLaneCap
	cmd.Flags().Var(value, "lane-cap",
		"deprecated: how many events of one aggregate may wait in memory when the queue is nearly full")
}
