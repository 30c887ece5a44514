package migrations

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// A session outlives its client, so a script that migrates right after pg_restore has to wait until
// the session has ended, or counts as idle.
const (
	restoreTimeout       = schema.RestoreIdleAfter + time.Second
	restoreCheckInterval = 100 * time.Millisecond
)

// refuseDuringRestore returns an error if a restore may yet create what [Up] finds missing.
func refuseDuringRestore(ctx context.Context, conn *pgx.Conn) error {
	deadline := time.Now().Add(restoreTimeout)
	for {
		signs, err := schema.RestoreSigns(ctx, eventsdb.New(conn))
		switch {
		case err != nil:
			return err
		case signs.Bare:
			return &damagedError{[]error{schema.ErrRestoring}}
		case signs.Pid == 0:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("pg_restore is connected to this database, in session %d: let the restore finish, "+
				"or end that session if a pooler has kept it, then migrate again", signs.Pid)
		}
		if err := pause.For(ctx, restoreCheckInterval); err != nil {
			return err
		}
	}
}
