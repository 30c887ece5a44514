package broker

import (
	"slices"
	"sync"
)

// Unchecked holds the conditions that a sink's latest Check did not verify: see
// [sink.PartialChecker]. The zero value is ready, and safe for concurrent use.
type Unchecked struct {
	mu         sync.Mutex
	conditions []string
}

// Set replaces the conditions.
func (u *Unchecked) Set(conditions []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.conditions = conditions
}

// List returns the conditions.
func (u *Unchecked) List() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.conditions)
}
