package schedule

// Task is one of the things that the loop does.
type Task int

const (
	Reloading Task = iota
	Fetching
	LookingForDue
	Preparing
	Sweeping
	Balancing
	Tasks  int  = iota
	NoTask Task = -1
)

// Turns shares the loop among its tasks: of those that have something to do, the one whose last
// turn is the longest ago is next. So whatever always has something to do leaves every other task a
// turn after at most as many as there are others. It is pure.
type Turns struct {
	Now  int
	last [Tasks]int
}

// Next returns the task that is next, and takes it for done. Between those that have had none it
// keeps to their order.
func (t *Turns) Next(ready [Tasks]bool) Task {
	chosen := NoTask
	for i := range Task(Tasks) {
		if ready[i] && (chosen == NoTask || t.last[i] < t.last[chosen]) {
			chosen = i
		}
	}
	if chosen != NoTask {
		t.Now++
		t.last[chosen] = t.Now
	}
	return chosen
}
