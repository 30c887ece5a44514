package change

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// waitFlags let a command wait until the events that it sends have an outcome.
type waitFlags struct {
	wait    bool
	timeout flagtype.Duration
}

func (f *waitFlags) add(cmd *cobra.Command) {
	f.timeout = flagtype.Duration(time.Minute)
	cmd.Flags().BoolVar(&f.wait, "wait", false,
		"wait until the events are delivered or fail again, and print the counts")
	cmd.Flags().Var(&f.timeout, "timeout", "how long --wait waits")
	cli.MarkFlagOnly(cmd.Flags(), "wait", "timeout")
}

const waitPollInterval = 250 * time.Millisecond

// waitForOutcome polls until every event of an action has an outcome, or timeout expires. It
// returns an error if an event failed again, was stopped or is still waiting.
func waitForOutcome(ctx context.Context, app *cli.App, conn *pgx.Conn, action uuid.UUID, timeout time.Duration) error {
	display := screen.Of(app.Stderr, app.Env)
	deadline := time.After(timeout)
	for {
		p, err := inspect.Follow(ctx, conn, action)
		if err != nil {
			return err
		}
		timedOut := false
		if p.Left > 0 {
			if display.Width > 0 {
				fmt.Fprint(app.Stderr, screen.ClearLine, screen.Cut(outcomeSummary(p), display.Width-1, false))
			}
			select {
			case <-ctx.Done():
				if display.Width > 0 {
					fmt.Fprintln(app.Stderr)
				}
				return ctx.Err()
			case <-deadline:
				timedOut = true
			case <-time.After(waitPollInterval):
			}
			if display.Width > 0 {
				fmt.Fprint(app.Stderr, screen.ClearLine)
			}
			if !timedOut {
				continue
			}
		}
		if err := app.Printf("%s\n%s", outcomeSummary(p), failureLines(p)); err != nil {
			return err
		}
		switch {
		case p.Failed > 0:
			return errors.New(words.Quantity(p.Failed, "event") + " failed again")
		case p.Stopped > 0:
			return errors.New("an operator has stopped " + words.Quantity(p.Stopped, "event"))
		case timedOut:
			return cli.WithExitCode(cli.ExitWaitTimeout, fmt.Errorf("still waiting for %s after %s",
				words.Quantity(p.Left, "event"), (*flagtype.Duration)(&timeout)))
		}
		return nil
	}
}

// outcomeSummary counts the events of an action by outcome.
func outcomeSummary(p inspect.Progress) string {
	text := words.Count(p.Published) + " of " + words.Count(p.Events) + " delivered"
	for _, part := range []struct {
		n    int64
		what string
	}{{p.Failed, "failed again"}, {p.Gone - p.Stopped, "deleted"}, {p.Stopped, "stopped by an operator"}, {p.Left, "still waiting"}} {
		if part.n > 0 {
			text += ", " + words.Count(part.n) + " " + part.what
		}
	}
	return text
}

// failureLines names the first events that failed again, with a line for each subscriber's error.
func failureLines(p inspect.Progress) string {
	var b strings.Builder
	for _, e := range p.FailedEvents {
		var texts []string
		for _, l := range e.LackedBy {
			if l.LastError != "" {
				texts = append(texts, events.SubscriberLabel(l.Subscriber)+": "+errtext.WithoutBrokerAddress(l.LastError))
			}
		}
		if len(texts) == 0 {
			texts = []string{errtext.WithoutBrokerAddress(e.LastError)}
		}
		for _, text := range texts {
			fmt.Fprintf(&b, "  %d %s: %s\n", e.ID, words.Clean(e.EventType), words.Clean(text))
		}
	}
	return b.String()
}
