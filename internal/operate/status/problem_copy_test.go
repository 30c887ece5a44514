package status

import (
	"testing"

	"github.com/outbox/outbox/internal/pg/schema"
)

func TestCopyOfProduction(t *testing.T) {
	t.Parallel()
	endpoints := func(production, server string) fact {
		return func(o *outbox) { o.Protection = schema.Protection{Production: production, Server: server} }
	}
	examples{
		"a branch is either the new production or a copy for tests": {
			given{copyOfProduction, backlog(3)},
			"worker",
			says{
				"bad: This database is a copy of production", "kept, and not delivered", "[holds 3 events]",
				"1. Only if production has moved…`outbox protect`", "2. …deletes…`outbox reset-copy",
			},
		},
		"a production that has left Neon needs the same command": {
			given{endpoints("ep-a", "")}, "worker", says{"1. …`outbox protect`"},
		},
		"a restored dump is either production or a copy for tests": {
			given{func(o *outbox) { o.Protection.Restored = true }},
			"worker",
			says{
				"bad: This database is a copy of production", "restored from a dump", "!Neon", "!preview",
				"1. …restored here…`outbox protect`", "2. …deletes…`outbox reset-copy",
			},
		},
		"a copy does not promise that the next worker delivers": {
			given{unnamedGroup, down, copyOfProduction}, "worker", says{"!as soon as"},
		},
		"production is named": {
			given{endpoints("ep-a", "ep-a")}, noProblem, says{"well: Healthy", `"ep-a" is the protected production`},
		},
		"an endpoint without a record needs no command": {
			given{endpoints("", "ep-a")}, noProblem, says{"well: Healthy", "!protect"},
		},
	}.check(t)
}
