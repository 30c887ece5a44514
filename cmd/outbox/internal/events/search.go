package events

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
)

// addSearchFlags adds the flags that search payloads. Commands that change events do not have them:
// the user passes the ids that a search has found.
func addSearchFlags(cmd *cobra.Command, q *search.Query) {
	AddTextFlag(cmd, &q.CorrelationID, "correlation-id", "search for events with this correlation `ID`")
	cmd.Flags().Func("data", "search the data for `PATH=VALUE`, such as customer.id=17; repeat it to require several",
		func(s string) error {
			q.Data = append(q.Data, s)
			return search.Query{Data: []string{s}}.Validate()
		})
	cli.MarkFlagOnly(cmd.Flags(), "data")
	cli.MarkRepeatable(cmd.Flags(), "data")
}

func checkSearch(cmd *cobra.Command, q search.Query, page states.Page) error {
	if cmd.Flags().Changed("newest") && !page.Newest {
		return cli.UsageErrorf("a search begins at the newest event: leave out --newest=false")
	}
	if err := q.Validate(); err != nil {
		return cli.UsageError(err)
	}
	return nil
}

// searchProgress says how far a search went.
type searchProgress struct {
	Searched    int64      `json:"searched"`
	BackTo      *time.Time `json:"back_to"`
	NextCommand string     `json:"next_command,omitempty"`
}

// nextSearchCommand returns the command line that continues the search. It omits the connection
// URL, which may contain a password.
func nextSearchCommand(cmd *cobra.Command, f inspect.Filter, q search.Query, after int64) string {
	line := cmd.CommandPath()
	for _, condition := range q.Data {
		line += words.Flag("data", condition)
	}
	line += words.Flag("correlation-id", q.CorrelationID)
	line += words.Flag("type", f.EventType)
	line += words.Flag("aggregate", f.Aggregate())
	line += words.Flag("subscriber", f.Subscriber)
	line += words.Flag("error-contains", f.ErrorContains)
	for _, flag := range []string{"state", "older-than", "newer-than", "limit", "output"} {
		if cmd.Flags().Changed(flag) {
			line += words.Flag(flag, cmd.Flag(flag).Value.String())
		}
	}
	return line + words.Flag("after", fmt.Sprint(after))
}

// note says how far the search went, and how to continue it. next is nil if the search is complete.
func (s *searchProgress) note(next *int64) string {
	text := "searched " + screen.Count(s.Searched, "event")
	if s.BackTo != nil {
		text += ", back to " + screen.DateTime(s.BackTo)
	}
	switch {
	case next == nil:
		return text + "; the search is complete"
	// Omit the command if it contains control characters, which a terminal would interpret.
	case words.Clean(s.NextCommand) != s.NextCommand:
		return fmt.Sprintf("%s; to search further back, add --after %d", text, *next)
	}
	return text + "; to search further back:\n  " + s.NextCommand
}
