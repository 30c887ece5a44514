package pgsession

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ErrTriggersOff means that session_replication_role is set to replica. Tools that copy a database
// can leave that setting behind.
var ErrTriggersOff = errors.New("session_replication_role is replica, so the outbox's triggers and foreign keys do nothing")

// CheckTriggers returns [ErrTriggersOff] if triggers do not fire in the session. [requiredSettings]
// cannot correct this, because only privileged roles may change session_replication_role.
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
