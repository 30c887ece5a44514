package preflight

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// errNoNamespace means that events.outbox_meta is empty.
var errNoNamespace = fmt.Errorf("%w: it has lost the namespace of the public ids; restore events.outbox_meta, or run `outbox migrate up` to begin a new one", ErrNotMigrated)

// ResetPolicy says how [Check] treats a database whose tables were all emptied, or that was loaded
// from a schema dump. Such a database has no namespace.
type ResetPolicy int

const (
	Refuse   ResetPolicy = iota // return an error
	Begin                       // store a new namespace, if the role may
	DryBegin                    // fail where Begin would fail, but store nothing
)

// beginNamespace returns the namespace for a database that has none.
func beginNamespace(ctx context.Context, q *eventsdb.Queries, policy ResetPolicy, log zerolog.Logger) (uuid.UUID, error) {
	if policy == Refuse {
		return uuid.Nil, errNoNamespace
	}
	possible, err := q.CanAddNamespace(ctx)
	// Without the privilege to ask, the cure is the same.
	if err != nil && errtext.SQLState(err) != errtext.InsufficientPrivilege {
		return uuid.Nil, fmt.Errorf("check events.outbox_meta: %w", err)
	}
	if !possible {
		return uuid.Nil, errNoNamespace
	}
	if policy == DryBegin {
		return uuid.New(), nil
	}
	added, err := q.AddNamespace(ctx, eventsdb.AddNamespaceParams{Namespace: uuid.New(), OnlyIfReset: true})
	if err != nil {
		return uuid.Nil, fmt.Errorf("%w: %w", errNoNamespace, err)
	}
	if added > 0 {
		log.Warn().Msg("namespace_begun: events.outbox_meta was empty, so any existing events have new public ids")
	}
	// Another worker may have been first.
	stored, err := q.OutboxIdentity(ctx)
	if err != nil {
		return uuid.Nil, fmt.Errorf("read events.outbox_meta: %w", err)
	}
	if stored.Namespace == uuid.Nil {
		return uuid.Nil, errNoNamespace
	}
	return stored.Namespace, nil
}
