package view

import (
	"context"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
)

// watchPause is between two refreshes.
const watchPause = 2 * time.Second

// watch refreshes a report on the terminal until Ctrl-C. While the database is away, it shows the
// last one and says since when.
func watch(ctx context.Context, app *cli.App, format string, read func() (Report, error)) error {
	var last Report
	var at time.Time
	var failed error // before there was anything to show
	err := screen.Refresh(ctx, app.Stdout, watchPause, func() (string, screen.Screen, error) {
		r, err := read()
		if err != nil && last == nil {
			failed = err
			return "", screen.Screen{}, err
		}
		if err == nil {
			last = r
			at = time.Now()
		}
		place := app.Screen()
		clock := at.UTC().Format("15:04:05") + " UTC"
		head := place.Paint(screen.Faint, clock+", Ctrl-C ends")
		if err != nil {
			head = place.Paint(screen.Bad, "no answer since "+clock+": "+words.Clean(cli.ErrorLine(ctx, err)))
		}
		return head + "\n\n" + render(last, place, format), place, nil
	})
	if failed != nil {
		return failed
	}
	return cli.OutputError(err)
}
