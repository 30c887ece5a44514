package migrations

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/schema"
)

// A session outlives its client for a moment, so a script that migrates right after pg_restore
// needs more than one check.
const (
	restoreChecks        = 10
	restoreCheckInterval = 100 * time.Millisecond
)

// refuseDuringRestore returns an error if a restore may yet create what [Up] finds missing.
func refuseDuringRestore(ctx context.Context, conn *pgx.Conn) error {
	for range restoreChecks {
		signs, err := schema.RestoreSigns(ctx, eventsdb.New(conn))
		switch {
		case err != nil:
			return err
		case signs.Bare:
			return &damagedError{[]error{schema.ErrRestoring}}
		case !signs.Connected:
			return nil
		}
		if err := pause.For(ctx, restoreCheckInterval); err != nil {
			return err
		}
	}
	return errors.New("pg_restore is connected to this database: let the restore finish, then migrate again")
}
