package status

import "github.com/outbox/outbox/internal/pg/schema"

// copyProblems returns a problem in a copy of production, whether or not a worker waits there.
func (f *facts) copyProblems() []Problem {
	if !f.Protection.IsCopy() {
		return nil
	}
	p := Problem{
		Kind:  ProblemWorker,
		Title: "Every worker waits, because this is a copy of production",
		Text: "If production has moved here, `" + f.Protection.MoveCommand() + "` lets them continue. In a copy for tests, " +
			"that would send production's events: run `outbox reset-copy` there, which deletes them.",
		Remedies: []Remedy{
			{"Only if production has moved here, let them deliver its events", f.Protection.MoveCommand()},
			{"In a copy for tests, run this command, which deletes the copy's events", schema.ResetCommand},
		},
	}
	p.setHolds(f.Total.Backlog())
	return []Problem{p}
}
