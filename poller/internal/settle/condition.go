package settle

import "sync/atomic"

// Condition is whether something works, as of the last try, and if not, why. The zero value works.
type Condition struct {
	fault atomic.Pointer[error]
}

// Note records how a try has ended, and reports whether that is a change.
func (c *Condition) Note(err error) (changed bool) {
	var fault *error
	if err != nil {
		fault = new(err)
	}
	before := c.fault.Swap(fault)
	return (before == nil) != (fault == nil)
}

// Err returns the error of the last try, or nil.
func (c *Condition) Err() error {
	if fault := c.fault.Load(); fault != nil {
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
