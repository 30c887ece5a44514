package schema

import "fmt"

// OldestServer is the oldest major version of PostgreSQL that can hold the schema.
const OldestServer = 15

// ErrOldServer is wrapped by the error of [CheckServer].
var ErrOldServer = fmt.Errorf("the outbox needs PostgreSQL %d or later", OldestServer)

// CheckServer returns an error if a major version of PostgreSQL is too old.
func CheckServer(major int32) error {
	if major < OldestServer {
		return fmt.Errorf("%w, and this server has version %d", ErrOldServer, major)
	}
	return nil
}
