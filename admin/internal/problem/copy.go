package problem

import "github.com/outbox/outbox/internal/schema"

// copyProblems returns a problem in a copy of production, whether or not a worker waits there.
func (f *Facts) copyProblems() []Problem {
	if !f.Protection.IsCopy() {
		return nil
	}
	p := Problem{
		Kind:  KindWorker,
		Title: "Every worker waits, because this is a copy of production",
		Text:  "Workers continue by themselves after one of these commands.",
		Remedies: []Remedy{
			{"Only if production has moved here, let them deliver its events", f.Protection.MoveCommand()},
			{"In a copy for tests, run this command, which deletes the copy's events", schema.ResetCommand},
		},
	}
	p.setHolds(f.Total.Backlog())
	return []Problem{p}
}
