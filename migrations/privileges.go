package migrations

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// restrictAfter runs a statement, which can be empty, and then [revokeFromPublic], in one
// transaction. signature is the name of the function with its arguments.
func (r *repairer) restrictAfter(ctx context.Context, statement, signature string) error {
	var revoked bool
	err := r.transact(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, statement); err != nil {
			return err
		}
		var err error
		revoked, err = revokeFromPublic(ctx, tx, signature)
		return err
	})
	if err != nil {
		return err
	}
	if revoked && strings.HasPrefix(signature, "outbox_complete(") {
		r.done("not repaired: EXECUTE on function events.outbox_complete for roles other than the workers'; " +
			"grant it to each role that runs TypedTx handlers; see " + manual.URL + "handlers.md#grant-the-privilege")
	}
	return nil
}

// revokeFromPublic revokes EXECUTE from PUBLIC if the function is SECURITY DEFINER, and reports
// whether PUBLIC had the privilege. Running workers may depend on it, so their roles get an
// explicit grant. Trigger functions need no grant, because triggers fire without it.
func revokeFromPublic(ctx context.Context, tx pgx.Tx, signature string) (bool, error) {
	queries := eventsdb.New(tx)
	name, _, _ := strings.Cut(signature, "(")
	access, err := queries.FunctionAccess(ctx, name)
	if err != nil {
		return false, fmt.Errorf("read the privileges: %w", err)
	}
	if !access.OpenDefiner {
		return false, nil
	}

	_, err = tx.Exec(ctx, "REVOKE EXECUTE ON FUNCTION events."+signature+" FROM PUBLIC")
	if err != nil {
		return false, err
	}
	if access.IsTrigger {
		return true, nil
	}

	workers, err := queries.WorkerRoles(ctx)
	if err != nil {
		return false, fmt.Errorf("list the roles of workers: %w", err)
	}
	for _, worker := range workers {
		_, err := tx.Exec(ctx, "GRANT EXECUTE ON FUNCTION events."+signature+" TO "+worker)
		if err != nil {
			return false, err
		}
	}
	return true, nil
}
