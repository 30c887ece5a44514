package status_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/backlogs"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestStatusStatementsDoNotGrowWithSubscribers(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, state := range backlogs.All {
		if state.Group == "" {
			continue
		}
		t.Run(state.Name, func(t *testing.T) {
			look := func(subscribers int) traffic.Reading {
				pool, meter := backlogs.MeteredPool(t, state.Load(t, subscribers, 600))
				_, err := status.Look(t.Context(), pool)
				if err != nil {
					t.Fatal(err)
				}
				return meter.Read()
			}
			few := look(2)
			many := look(20)
			t.Logf("%+v", many.Total())
			if many.Total().Runs > few.Total().Runs || many.Total().RoundTrips > 100 {
				t.Errorf("want no more statements, and at most 100 round trips\n2 subscribers:\n%s\n20:\n%s", few, many)
			}
		})
	}
}
