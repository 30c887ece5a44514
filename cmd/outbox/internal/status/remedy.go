package status

import (
	"fmt"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// remediesOf returns at least one remedy for the problem.
func remediesOf(p status.Problem) []status.Remedy {
	if len(p.Remedies) > 0 {
		return p.Remedies
	}
	return []status.Remedy{eventsRemedy(p)}
}

// eventsRemedy returns the command for a problem that concerns events. If the command changes
// events, it selects only those of the problem, like the console's button.
func eventsRemedy(p status.Problem) status.Remedy {
	failing := p.Kind == status.ProblemFailing
	switch {
	case p.Kind == status.ProblemPaused:
		return status.Remedy{Command: ResumeCommandLine(p.Subscriber)}
	case p.Event != 0 && (failing || p.Kind == status.ProblemDead):
		return status.Remedy{Command: fmt.Sprintf("outbox events show %d", p.Event)}
	case p.Kind == status.ProblemDead:
		return status.Remedy{Command: "outbox dead list"}
	case failing && p.Exact && !p.Uncounted:
		return status.Remedy{
			When:    "Once the cause is fixed",
			Command: "outbox events retry" + filterFlags(p.Filter),
		}
	}
	return status.Remedy{Command: "outbox events list" + filterFlags(p.Filter)}
}

// ResumeCommandLine returns the command that ends a subscriber's pause.
func ResumeCommandLine(subscriber string) string {
	return "outbox resume " + words.ShellArgument(subscriber)
}

// filterFlags returns the command-line flags that express a problem's filter.
func filterFlags(f inspect.Filter) (line string) {
	if f.State != states.Unpublished { // the default
		line += words.Flag("state", string(f.State))
	}
	line += words.Flag("type", f.EventType)
	line += words.Flag("subscriber", f.Subscriber)
	line += words.Flag("error-contains", f.ErrorContains)
	return line
}
