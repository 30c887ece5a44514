package readplan

import (
	"testing"

	"pgregory.net/rapid"
)

func TestTurns(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var (
			turns  Turns
			waited [NumTasks]int
		)
		for range 100 {
			var ready [NumTasks]bool
			some := false
			for i := range ready {
				ready[i] = rapid.Bool().Draw(t, "ready")
				some = some || ready[i]
			}
			chosen := turns.Next(ready)
			if some != (chosen != NoTask) || some && !ready[chosen] {
				t.Fatalf("of %v task %d is next", ready, chosen)
			}
			for i := range waited {
				waited[i]++
				if !ready[i] || Task(i) == chosen {
					waited[i] = 0
				}
				if waited[i] >= NumTasks {
					t.Fatalf("task %d has waited for %d turns", i, waited[i])
				}
			}
		}
	})
}
