package readplan

// Task is a kind of work that the fetch loop does.
type Task int

// The tasks that take turns. A new loop fetches first, because that moves its cursor past the
// delivered events, which a reload would otherwise have to scan.
const (
	Fetching        Task = iota // read new events
	Reloading                   // refill the in-memory queues of single aggregates
	ScanningRetries             // find due retries
	Preparing                   // advance a replay or a backfill
	Sweeping                    // search for events that fetches have missed
	Rebalancing                 // divide the partitions among the replicas

	// NumTasks is the number of tasks that take turns.
	NumTasks int = iota
)

// These values take no turn, and are not valid indexes into per-task arrays.
const (
	// NoTask means that no task is ready.
	NoTask Task = -1
	// ReadingStates refreshes the subscribers' states. When it is due, it precedes all other tasks.
	ReadingStates Task = -2
)

// Turns schedules the loop's tasks fairly: among the ready tasks, the least recently run goes next.
// A ready task therefore waits for at most one turn of each other task, and cannot starve.
type Turns struct {
	Current int           // number of the latest turn
	last    [NumTasks]int // the turn in which each task last ran
}

// Next picks one of the ready tasks and records its turn, or returns [NoTask]. Tasks that have
// never run are picked in the order of their declaration.
func (t *Turns) Next(ready [NumTasks]bool) Task {
	chosen := NoTask
	for i := range Task(NumTasks) {
		if ready[i] && (chosen == NoTask || t.last[i] < t.last[chosen]) {
			chosen = i
		}
	}
	if chosen != NoTask {
		t.Current++
		t.last[chosen] = t.Current
	}
	return chosen
}
