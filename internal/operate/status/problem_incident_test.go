package status

import (
	"testing"

	"github.com/outbox/outbox/internal/pg/incident"
)

func TestIncidents(t *testing.T) {
	t.Parallel()
	described := withIncident(incident.Incident{
		Kind: incident.Locked, Title: "A table is locked", Text: "A deploy holds it.",
		Remedies: []incident.Remedy{{When: "Cancel it", Command: "cancel"}, {When: "End it", Command: "end"}},
	})
	examples{
		"an incident keeps its texts and remedies": {
			given{described},
			"locked",
			says{"A table is locked: A deploy holds it.", "1. Cancel it: `cancel`", "2. End it: `end`"},
		},
		"one that stops all workers holds up the whole backlog": {
			given{lockedTable, backlog(3)},
			"locked",
			says{"bad: The database blocks delivery", "resume automatically", "[holds 3 events]"},
		},
		"without a backlog, it does not claim to hold up nothing": {
			given{lockedTable}, "locked", says{"![holds"},
		},
		"a locked event does not stop the others": {
			given{lockedEvent, backlog(3)}, "locked", says{"warn: Delivering", "![holds"},
		},
		"an invalid index holds up nothing": {
			given{invalidIndex, backlog(3)}, "invalid_index", says{"[holds 0 events]"},
		},
	}.check(t)
}
