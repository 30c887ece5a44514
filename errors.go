package outbox

import (
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
	"github.com/outbox/outbox/internal/schema"
)

// These errors describe a database that is not ready for a worker. They are wrapped in a message
// that explains the fix, so test for them with errors.Is.
var (
	// ErrNotMigrated means that the schema is missing, too old for this build, or too damaged.
	ErrNotMigrated = preflight.ErrNotMigrated
	// ErrNewerSchema means that the schema is newer than this build. Workers and migrations.Apply
	// accept a newer schema; only migrations.Down, DownAll and Status return this error.
	ErrNewerSchema = schema.ErrNewer
	// ErrStandby means that the PostgreSQL server is in recovery, and so is not the primary.
	ErrStandby = preflight.ErrStandby
	// ErrPrivileges means that the database role is missing required privileges.
	ErrPrivileges = audit.ErrPrivileges
)

// ErrOtherDatabase means that [Config.ListenURL] and the pool connect to different databases.
var ErrOtherDatabase = pgsession.ErrOtherDatabase

// ErrPooled means that the worker's long-lived sessions would pass through a transaction pooler.
// Set [Config.ListenURL] or [Config.Pooled].
var ErrPooled = pgsession.ErrPooled
