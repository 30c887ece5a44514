package outboxtest

import (
	"context"
	"sync"
)

// maxDelivering is the number of tests that may run workers at once. A worker takes about seven
// connections, and `go test` runs as many tests at once as there are cores.
const maxDelivering = 4

var (
	slotsChanged = sync.NewCond(&sync.Mutex{})
	// workersOf counts the workers of each test that has a slot. A test is known by its context.
	workersOf = map[context.Context]int{}
)

// takeSlot waits until the test may run a worker. All workers of a test share one slot, because
// they may wait for one another.
func takeSlot(test context.Context, db *DB) (release func()) {
	slotsChanged.L.Lock()
	defer slotsChanged.L.Unlock()
	for workersOf[test] == 0 && len(workersOf) == maxDelivering {
		db.Reset() // The idle connections of waiting tests would add up too.
		slotsChanged.Wait()
	}
	workersOf[test]++
	return func() {
		slotsChanged.L.Lock()
		defer slotsChanged.L.Unlock()
		workersOf[test]--
		if workersOf[test] == 0 {
			delete(workersOf, test)
			slotsChanged.Broadcast()
		}
	}
}
