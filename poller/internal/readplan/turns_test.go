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
			if some != (chosen != NoTask) {
				t.Fatalf("ready %v: got task %d, want NoTask exactly if none is ready", ready, chosen)
			}
			if some && !ready[chosen] {
				t.Fatalf("ready %v: got task %d, want one that is ready", ready, chosen)
			}
			for i := range waited {
				waited[i]++
				if !ready[i] || Task(i) == chosen {
					waited[i] = 0
				}
				if waited[i] >= NumTasks {
					t.Fatalf("task %d has waited for %d turns, want at most %d: one for each other task", i, waited[i], NumTasks-1)
				}
			}
		}
	})
}

func TestFirstTurnsFollowTheDeclaration(t *testing.T) {
	t.Parallel()
	var turns Turns
	var ready [NumTasks]bool
	for i := range ready {
		ready[i] = true
	}
	for want := range Task(NumTasks) {
		got := turns.Next(ready)
		if got != want {
			t.Errorf("got task %d, want %d: it is the first that has never run", got, want)
		}
	}
}
