package poller

import (
	"cmp"
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/poller/internal/partitionlock"
)

// identify finds out which outbox the session has reached, since the database may have been reset
// or restored. It returns an error while a restore is unfinished, and in a copy of production.
// If the migration's record of production is gone, it records this database.
func (p *Poller) identify(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := timeout.PerWait(ctx, partitionlock.StalledAfter)
	defer cancel()
	var found eventsdb.OutboxIdentityRow
	readIdentity := func(q *eventsdb.Queries) (err error) {
		found, err = q.OutboxIdentity(ctx)
		if err != nil {
			return fmt.Errorf("read events.outbox_meta: %w", err)
		}
		return nil
	}
	var protection schema.Protection
	checkEndpoint := func(q *eventsdb.Queries) (err error) {
		protection, err = schema.ReadProtection(ctx, q)
		return cmp.Or(err, protection.Err())
	}
	// Read the identity first. The fetch loop then notices a restore that begins after the check.
	err := pgsession.TogetherAsOwner(ctx, conn,
		readIdentity,
		func(q *eventsdb.Queries) error { return schema.CheckRestored(ctx, q) },
		checkEndpoint,
	)
	if err != nil {
		return err
	}

	q := eventsdb.New(pgsession.OwnerStatements(conn))
	switch found.Namespace {
	case p.identity.Namespace:
	case uuid.Nil:
		found.Namespace = p.identity.Namespace
		added, err := q.AddNamespace(ctx, eventsdb.AddNamespaceParams{Namespace: found.Namespace, OnlyIfReset: true})
		p.log.Warn().Err(err).Stringer("namespace", found.Namespace).Bool("put_back", added > 0).
			Msg("namespace_missing: events.outbox_meta was emptied; this worker keeps its public ids")
	default:
		p.log.Warn().Stringer("namespace", found.Namespace).Stringer("previous", p.identity.Namespace).
			Msg("namespace_changed: the database was reset or replaced; public ids now come from its namespace")
	}
	if found != p.identity && p.identity.TableOid != 0 {
		p.replaceMemory(ctx)
	}
	p.identity = found
	if protection.Recordable || protection.Server != protection.Production {
		if err := q.RecordEndpoint(ctx); err != nil {
			return fmt.Errorf("record this database as production: %w", err)
		}
	}
	return nil
}
