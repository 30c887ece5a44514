package errtext

import "fmt"

// Wrap prefixes a non-nil *err with the name of the operation. It is meant to be deferred.
func Wrap(err *error, operation string) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", operation, *err)
	}
}
