package pgsession

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/db/eventsdb"
)

// ErrTriggersOff: the session acts as a replica, as tools that move a database can leave it.
var ErrTriggersOff = errors.New("session_replication_role is replica, so the outbox's triggers and foreign keys do nothing")

// CheckTriggers returns [ErrTriggersOff] if triggers do not fire in the session. Few roles may
// change that setting, so it is not among ours.
func CheckTriggers(ctx context.Context, on eventsdb.DBTX) error {
	var role string
	if err := Statements(on).QueryRow(ctx, "SHOW session_replication_role").Scan(&role); err != nil {
		return fmt.Errorf("read session_replication_role: %w", err)
	}
	if role == "replica" {
		return ErrTriggersOff
	}
	return nil
}
