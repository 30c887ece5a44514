package events

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// waitFlags let a command wait until the events that it sends have an outcome.
type waitFlags struct {
	wait    bool
	timeout flagtype.Duration
}

func (f *waitFlags) add(cmd *cobra.Command) {
	f.timeout = flagtype.Duration(time.Minute)
	cmd.Flags().BoolVar(&f.wait, "wait", false, "wait until they are published or have failed again, and say how many")
	cmd.Flags().Var(&f.timeout, "timeout", "how long --wait waits")
	cli.MarkFlagOnly(cmd.Flags(), "wait", "timeout")
}

// waitPause is between two looks at the events that a command waits for.
const waitPause = 250 * time.Millisecond

// follow waits until the events of an action have an outcome, or for so long. It returns an error
// unless all were published.
func waitForOutcome(ctx context.Context, app *cli.App, conn *pgx.Conn, action uuid.UUID, limit time.Duration) error {
	const clearLine = "\r\x1b[K"
	place := screen.Of(app.Stderr, app.Env)
	deadline := time.After(limit)
	for {
		p, err := admin.Follow(ctx, conn, action)
		if err != nil {
			return err
		}
		late := false
		if p.Left > 0 {
			if place.Width > 0 {
				fmt.Fprint(app.Stderr, clearLine, screen.Cut(ending(p), place.Width-1, false))
			}
			select {
			case <-ctx.Done():
				if place.Width > 0 {
					fmt.Fprintln(app.Stderr)
				}
				return ctx.Err()
			case <-deadline:
				late = true
			case <-time.After(waitPause):
			}
			if place.Width > 0 {
				fmt.Fprint(app.Stderr, clearLine)
			}
			if !late {
				continue
			}
		}
		if err := app.Printf("%s\n%s", ending(p), failuresOf(p)); err != nil {
			return err
		}
		switch {
		case p.Failed > 0:
			return errors.New(words.Events(p.Failed, "event") + " failed again")
		case late:
			return cli.WithExitCode(cli.ExitWaitTimeout, fmt.Errorf("%s still wait after %s", words.Events(p.Left, "event"), (*flagtype.Duration)(&limit)))
		}
		return nil
	}
}

// ending says how the events of an action ended.
func ending(p admin.Progress) string {
	text := words.Count(p.Published) + " of " + words.Count(p.Events) + " published"
	for _, part := range []struct {
		n    int64
		what string
	}{{p.Failed, "failed again"}, {p.Gone, "deleted"}, {p.Left, "still waiting"}} {
		if part.n > 0 {
			text += ", " + words.Count(part.n) + " " + part.what
		}
	}
	return text
}

// failuresOf names the first events that failed again.
func failuresOf(p admin.Progress) string {
	var b strings.Builder
	for _, e := range p.FailedEvents {
		text := e.LastError
		for _, l := range e.LackedBy {
			if l.LastError != "" {
				text = SubscriberLabel(l.Subscriber) + ": " + errtext.Answer(l.LastError)
			}
		}
		fmt.Fprintf(&b, "  %d %s: %s\n", e.ID, words.Clean(e.EventType), words.Clean(errtext.Answer(text)))
	}
	return b.String()
}
