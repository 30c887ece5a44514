package errtext

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// fieldsError has the methods of an error of Bun's driver.
type fieldsError map[byte]string

func (e fieldsError) Error() string          { return e['M'] }
func (e fieldsError) Field(code byte) string { return e[code] }

func TestSQLState(t *testing.T) {
	t.Parallel()
	for want, err := range map[string]error{
		"":               errors.New(DeadlockDetected),
		UniqueViolation:  &pgconn.PgError{Code: UniqueViolation},
		DeadlockDetected: fieldsError{'C': DeadlockDetected, 'M': "deadlock detected"},
	} {
		if got := SQLState(fmt.Errorf("book: %w", err)); got != want {
			t.Errorf("the state of a %T is %q, want %q", err, got, want)
		}
	}
}
