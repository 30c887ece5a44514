package main

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/internal/lib/pgsession"
)

// checkPooler makes the check of a pooled worker that takes over: a second session must answer
// while a transaction keeps the first. If the group has a pooled owner, conn has shown that
// already.
func checkPooler(ctx context.Context, addr *address, conn *pgx.Conn, group string) error {
	w, _ := admin.FindWorkers(ctx, conn) // a role that cannot see them makes the check
	if slices.ContainsFunc(w.Owners, func(o admin.Owner) bool { return pgnames.Pooled(o.Application) && o.Group == group }) {
		return nil
	}
	second, err := addr.connect(ctx)
	if err != nil {
		return err
	}
	defer closeConn(ctx, second)
	return pgsession.Within(ctx, conn, pgsession.Owning, func(pgx.Tx) error { return pgsession.CheckRoom(ctx, second) })
}
