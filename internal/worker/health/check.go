package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/internal/worker/preflight"
)

// Check returns the reason why the worker is not ready, or nil.
func (m *Monitor) Check(ctx context.Context) error {
	select {
	case <-m.poller.Started():
	default:
		return cmp.Or(m.poller.Stats().FetchCause, errors.New("the worker does not know yet whether it is the owner or a standby"))
	}

	if err := m.poller.Stats().FetchCause; errors.Is(err, schema.ErrCopy) {
		return err
	}
	if err := m.CheckPool(ctx); err != nil {
		return m.explainPool(err)
	}
	if err := m.db.OwnerErr(); err != nil {
		return err
	}

	queries := eventsdb.New(pgsession.Statements(m.db.Pool))
	installed, err := schema.ReadInstalled(ctx, queries)
	if err != nil {
		return fmt.Errorf("reach the database: %w", err)
	}
	m.RecordSchemaVersion(installed.Version)
	if err := preflight.CheckVersion(installed); err != nil {
		return err
	}
	if err := m.checkObstacles(ctx, queries); err != nil {
		return err
	}
	m.awaitDiagnosis(ctx)
	return nil
}

// CheckPool returns an error unless the main pool provides a connection to the primary before ctx
// is done. If all connections are in use, it reports a full pool, not an unreachable database.
func (m *Monitor) CheckPool(ctx context.Context) error {
	pool := m.pools.Main()
	fullErr := pool.Err()
	if fullErr == nil {
		fullErr = pool.Update(ctx)
	}
	err := pgsession.FollowPrimary(ctx, m.db.Main())
	switch {
	case err == nil:
		return nil
	case fullErr != nil && errors.Is(err, context.DeadlineExceeded):
		return fullErr
	}
	return fmt.Errorf("reach the database: %w", err)
}

const (
	// obstacleInterval is how often a group's leader checks whether row-level security has been
	// enabled. Row-level security would make fetches return no events, without an error.
	obstacleInterval = 15 * time.Second
	// obstacleIntervalOthers applies to the other replicas, to keep them quiet while they are idle.
	obstacleIntervalOthers = 5 * time.Minute
)

// watchObstacles calls [Monitor.checkObstacles] and reads the database's clock periodically, until
// ctx is done. It ignores errors, because other tasks report a database outage.
func (m *Monitor) watchObstacles(ctx context.Context) {
	checkedAt := time.Now()
	for pause.For(ctx, obstacleInterval) == nil {
		if !m.poller.Keeper() && m.obstacle.Load() == nil && time.Since(checkedAt) < obstacleIntervalOthers {
			continue
		}
		checkedAt = time.Now()
		queryCtx, cancel := timeout.PerWait(ctx, readyTimeout)
		_ = m.checkObstacles(queryCtx, eventsdb.New(pgsession.Statements(m.db.Pool)))
		_ = m.Clock.Sync(queryCtx, m.db.Pool, m.Log)
		cancel()
	}
}

// checkObstacles returns an error if a database setting, such as row-level security, keeps the
// worker from delivering. It logs when row-level security starts or stops hiding events.
func (m *Monitor) checkObstacles(ctx context.Context, queries *eventsdb.Queries) error {
	err := preflight.CheckObstacles(ctx, queries, zerolog.Nop())
	switch {
	case errors.Is(err, audit.ErrPrivileges):
		previous := m.obstacle.Swap(new(err.Error()))
		if previous == nil {
			m.Log.Error().Err(err).Msg("row_security")
		}
	case err == nil:
		previous := m.obstacle.Swap(nil)
		if previous != nil {
			m.Log.Info().Msg("row_security_recovered")
		}
	}
	return err
}

// RecordSchemaVersion stores the schema's version. A schema newer than this build is not an error,
// because migrations are additive. It is logged once, and shows in [Monitor.State].
func (m *Monitor) RecordSchemaVersion(version int32) {
	before := m.schemaVersion.Swap(version)
	if newer := schema.RefuseNewer(int(version)); newer != nil && before <= schema.Latest {
		m.Log.Warn().Err(newer).Msg("newer_schema")
	}
}
