package settle

import "sync/atomic"

// Condition tracks the health of a recurring operation by keeping its latest error. The zero value
// is healthy. It is safe for concurrent use.
type Condition struct {
	lastErr atomic.Pointer[error]
}

// Record records the result of an attempt. It reports whether the operation has just begun to fail
// or has just recovered.
func (c *Condition) Record(err error) (changed bool) {
	var current *error
	if err != nil {
		current = new(err)
	}
	previous := c.lastErr.Swap(current)
	return (previous == nil) != (current == nil)
}

// Err returns the error of the latest attempt, or nil.
func (c *Condition) Err() error {
	if fault := c.lastErr.Load(); fault != nil {
		return *fault
	}
	return nil
}

// Failure returns the text of [Condition.Err], or "".
func (c *Condition) Failure() string {
	if err := c.Err(); err != nil {
		return err.Error()
	}
	return ""
}
