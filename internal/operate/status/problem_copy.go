package status

import (
	"fmt"

	"github.com/outbox/outbox/internal/pg/schema"
)

// copyProblems returns a problem in a copy of production, whether or not a worker waits there.
func (f *facts) copyProblems() []Problem {
	if !f.Protection.IsCopy() {
		return nil
	}
	p := Problem{
		Kind:  ProblemWorker,
		Title: "Every worker waits, because this is a copy of production",
		Text: fmt.Sprintf("If production's services still connect to %q, this is a copy for tests: run `outbox reset-copy`. "+
			"If they connect here, production has moved: run `%s`. "+
			"In a snapshot's preview that will become production, run neither, and finalize the restore.",
			f.Protection.Production, f.Protection.MoveCommand()),
		Remedies: []Remedy{
			{"Only if production has moved here, let them deliver its events", f.Protection.MoveCommand()},
			{"In a copy for tests, run this command, which deletes the copy's events", schema.ResetCommand},
		},
	}
	p.setHolds(f.Total.Backlog())
	return []Problem{p}
}
