package change

import (
	"fmt"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// PauseNotes returns a line for each pause that delays the events of a command. lookupErr is the
// error of the search for them. It causes only a warning, because the command has made its change,
// and a script must not repeat that.
func PauseNotes(app *cli.App, pauses []status.ReceiverPause, lookupErr error) (lines string) {
	if lookupErr != nil {
		app.Warn("cannot tell whether the events have to wait", lookupErr)
	}
	for _, p := range pauses {
		remedy := p.Remedy()
		lines += words.Clean(fmt.Sprintf("%s %s: `%s`", p.Explanation(), remedy.When, remedy.Command)) + "\n"
	}
	return lines
}
