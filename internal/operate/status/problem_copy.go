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
		Text:  "There are two ways out: " + f.Protection.Advice() + ".",
		Remedies: []Remedy{
			{"Only if production has moved or was restored here, let them deliver its events", "outbox protect"},
			{"In a copy for tests, run this command, which deletes the copy's events", schema.ResetCommand},
		},
	}
	p.setHolds(f.Total.Backlog())
	return []Problem{p}
}
