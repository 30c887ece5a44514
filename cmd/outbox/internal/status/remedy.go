package status

import (
	"fmt"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
)

// remediesOf returns at least one remedy for the problem.
func remediesOf(p admin.Problem) []admin.Remedy {
	if len(p.Remedies) > 0 {
		return p.Remedies
	}
	return []admin.Remedy{eventsRemedy(p)}
}

// eventsRemedy returns the command for a problem that concerns events. If the command changes
// events, it selects only those of the problem, like the console's button.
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
		return admin.Remedy{
			When:    "Once the cause is fixed",
			Command: "outbox events retry" + filterFlags(p.Filter),
		}
	}
	return admin.Remedy{Command: "outbox events list" + filterFlags(p.Filter)}
}

// ResumeCommandLine returns the command that ends a subscriber's pause.
func ResumeCommandLine(subscriber string) string {
	return "outbox resume " + words.ShellArgument(subscriber)
}

// filterFlags returns the command-line flags that express a problem's filter.
func filterFlags(f admin.Filter) (line string) {
	if f.State != states.Unpublished { // the default
		line += words.Flag("state", string(f.State))
	}
	line += words.Flag("type", f.EventType)
	line += words.Flag("subscriber", f.Subscriber)
	line += words.Flag("error-contains", f.ErrorContains)
	return line
}
