package demo

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/demo"
)

// withRateFlag adds `demo --rate`. Only the help mentions the deprecation, because cobra's warning
// would end up in output that scripts parse.
func withRateFlag(cmd *cobra.Command) *cobra.Command {
	const limit = 1000
	var pause time.Duration
	cmd.Flags().Func("rate", "deprecated: the `number` of events a second. To measure, use outbox bench",
		func(s string) error {
			rate, err := strconv.ParseFloat(s, 64)
			if err != nil || !(rate > 0 && rate <= limit) {
				return fmt.Errorf("%s is not a number above 0 and at most %d", cli.Quote(s), limit)
			}
			// A tiny rate would overflow the duration.
			pause = time.Duration(min(float64(time.Second)/rate, math.MaxInt64/2))
			return nil
		})
	cli.MarkFlagOnly(cmd.Flags(), "rate")

	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if pause == 0 {
			return nil
		}
		if cmd.Flag("services").Value.String() != "1" {
			return cli.UsageErrorf("--rate works with one service only: leave out --rate or --services")
		}
		cmd.SetContext(demo.WithPause(cmd.Context(), pause))
		return nil
	}
	return cmd
}
