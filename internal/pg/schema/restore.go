package schema

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ErrRestoring means that a restore has begun and not ended. Nothing may be written to the schema
// then, because the restore would fail on the duplicate rows or objects.
var ErrRestoring = errors.New("the outbox is only half restored: let the restore finish, or see " +
	manual.URL + "recovery.md#an-unfinished-restore if it has stopped")

// RestoreIdleAfter is how long an idle session of pg_restore counts as a restore. A transaction
// pooler keeps the session, with its name, after the restore has ended.
const RestoreIdleAfter = 5 * time.Second

// keyedTables returns the tables that have a primary key.
var keyedTables = sync.OnceValues(func() (tables []string, err error) {
	expected, err := Expected()
	for _, o := range expected.Objects {
		if o.Kind == KindPrimaryKey {
			tables = append(tables, o.Relation)
		}
	}
	return tables, err
})

// RestoreSigns looks for an unfinished restore.
func RestoreSigns(ctx context.Context, q *eventsdb.Queries) (signs eventsdb.RestoreSignsRow, err error) {
	keyed, err := keyedTables()
	if err != nil {
		return signs, err
	}
	signs, err = q.RestoreSigns(ctx, eventsdb.RestoreSignsParams{KeyedTables: keyed, IdleS: RestoreIdleAfter.Seconds()})
	if err != nil {
		return signs, fmt.Errorf("check for an unfinished restore: %w", err)
	}
	return signs, nil
}

// CheckRestored returns [ErrRestoring] if a restore has yet to load some of the outbox's rows. A
// pg_restore of other tables does not count.
func CheckRestored(ctx context.Context, q *eventsdb.Queries) error {
	signs, err := RestoreSigns(ctx, q)
	switch {
	case err != nil:
		return err
	case signs.Bare:
		return ErrRestoring
	case signs.Pid == 0:
		return nil
	}
	restoring := fmt.Errorf("%w (pg_restore has session %d)", ErrRestoring, signs.Pid)
	if signs.Unkeyed {
		return restoring
	}
	// A data-only restore leaves the keys in place.
	identity, err := q.OutboxIdentity(ctx)
	if err == nil && identity.Namespace == uuid.Nil {
		return restoring
	}
	return nil // An unreadable table is no sign of a restore.
}
