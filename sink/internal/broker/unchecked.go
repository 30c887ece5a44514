package broker

import (
	"slices"
	"sync"
)

// PartialCheck holds the conditions that a sink's latest Check did not verify. A sink embeds it to
// become a [sink.PartialChecker]. The zero value is ready, and safe for concurrent use.
type PartialCheck struct {
	mu         sync.Mutex
	conditions []string
}

// SetUnchecked replaces the conditions.
func (p *PartialCheck) SetUnchecked(conditions []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conditions = conditions
}

// Unchecked returns the conditions.
func (p *PartialCheck) Unchecked() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.conditions)
}
