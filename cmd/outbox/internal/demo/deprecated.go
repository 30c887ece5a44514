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

// withRateFlag adds `demo --rate`.
func withRateFlag(cmd *cobra.Command) *cobra.Command {
	const most = 1000
	var pause time.Duration
	cmd.Flags().Func("rate", "deprecated: the `number` of events a second. To measure, use outbox bench", func(s string) error {
		rate, err := strconv.ParseFloat(s, 64)
		if err != nil || !(rate > 0 && rate <= most) {
			return fmt.Errorf("%s is not a number above 0 and at most %d", cli.Quote(s), most)
		}
		pause = time.Duration(min(float64(time.Second)/rate, math.MaxInt64/2)) // a tiny rate would overflow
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
