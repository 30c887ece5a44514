package settle

import "sync/atomic"

// Condition is whether something works, as of the last try, and if not, why. The zero value works.
type Condition struct {
	fault atomic.Pointer[string]
}

// Note takes in how a try has ended, and reports whether that is a change.
func (c *Condition) Note(err error) (changed bool) {
	var fault *string
	if err != nil {
		text := err.Error()
		fault = &text
	}
	return (c.fault.Swap(fault) == nil) != (fault == nil)
}

// Failure says why it does not work; empty: it does.
func (c *Condition) Failure() string {
	if fault := c.fault.Load(); fault != nil {
		return *fault
	}
	return ""
}
