package events

import (
	"context"
	"fmt"
	"io"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/transaction"
)

// Fill runs scan until its page is full, or the table ends. If progress is a terminal, it gets a
// line that says how far a long scan has come.
func Fill(ctx context.Context, db transaction.DB, scan inspect.Scan, progress io.Writer) (inspect.Listing, error) {
	shown := false
	scan.Continue = func(l inspect.Listing) bool {
		shown = screen.IsTerminal(progress)
		if shown {
			fmt.Fprintf(progress, "%ssearching at event %d, %d found", screen.ClearLine, *l.Next, len(l.Events))
		}
		return true
	}
	found, err := scan.Fill(ctx, db)
	if shown {
		fmt.Fprint(progress, screen.ClearLine)
	}
	return found, err
}
