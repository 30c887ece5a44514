package view

import (
	"cmp"
	"context"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

const watchInterval = 2 * time.Second

// watch refreshes a report on the terminal until Ctrl-C. While the database is unavailable, it
// keeps showing the last report, with its time.
func watch(ctx context.Context, app *cli.App, format string, read func() (Report, error)) error {
	var last Report
	var lastReadAt time.Time
	var firstErr error // the error of the first read
	err := screen.Refresh(ctx, app.Stdout, watchInterval, func() (string, screen.Screen, error) {
		r, err := read()
		if err != nil && last == nil {
			firstErr = err
			return "", screen.Screen{}, err
		}
		if err == nil {
			last = r
			lastReadAt = time.Now()
		}
		display := app.Screen()
		clock := lastReadAt.UTC().Format("15:04:05") + " UTC"
		head := display.Paint(screen.Faint, clock+", Ctrl-C to quit")
		if err != nil {
			head = display.Paint(screen.Bad, "no answer since "+clock+": "+cli.ErrorLine(ctx, err))
		}
		return head + "\n\n" + render(last, display, format), display, nil
	})

	return cmp.Or(firstErr, cli.OutputError(err))
}
