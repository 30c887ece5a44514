package status

import (
	"fmt"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// remedies returns the ways out of a problem, at least one.
func (s *statusReport) remedies(p admin.Problem) []admin.Remedy {
	if len(p.Remedies) > 0 {
		return p.Remedies
	}
	return []admin.Remedy{eventsRemedy(p)}
}

// eventsRemedy returns the command that helps with a problem of events. A command that changes
// events selects those of the problem and no others, as the console's button does.
func eventsRemedy(p admin.Problem) admin.Remedy {
	failing := p.Kind == admin.ProblemFailing
	switch {
	case p.Kind == admin.ProblemPaused:
		return admin.Remedy{Command: ResumeCommandLine(p.Subscriber)}
	case p.Event != 0 && (failing || p.Kind == admin.ProblemDead):
		return admin.Remedy{Command: fmt.Sprintf("outbox events show %d", p.Event)}
	case p.Kind == admin.ProblemDead:
		return admin.Remedy{Command: "outbox dead list"}
	case failing && p.Exact && !p.Uncounted:
		return admin.Remedy{When: "Once the cause is fixed", Command: "outbox events retry" + filterLine(p.Filter)}
	}
	return admin.Remedy{Command: "outbox events list" + filterLine(p.Filter)}
}

// ResumeCommandLine returns the command that ends a subscriber's pause.
func ResumeCommandLine(subscriber string) string {
	return "outbox resume " + words.ShellArgument(subscriber)
}

// filterLine returns the flags that make a problem's filter.
func filterLine(f admin.Filter) (line string) {
	add := func(flag, value string) {
		if value != "" {
			line += " --" + flag + " " + words.Shell(value)
		}
	}
	if f.State != admin.Unpublished { // the default
		add("state", string(f.State))
	}
	add("type", f.EventType)
	add("subscriber", f.Subscriber)
	add("error-contains", f.ErrorContains)
	return line
}
