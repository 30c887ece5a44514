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
	flagtype.PositiveIntVar(cmd.Flags(), &c.LaneCap, "lane-cap", poller.DefaultLaneCap,
		"deprecated: how many events of one aggregate may wait in memory when the queue is nearly full")
}
