package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// watchIncidents finds the cause of failing or hanging statements. An incident is a condition in
// the database that hinders the worker, such as a table lock or a read-only setting.
//
// It runs a diagnosis periodically while there is a symptom or a known incident, and when a
// readiness probe requests one. Otherwise it runs no queries.
func (m *Monitor) watchIncidents(ctx context.Context) {
	defer close(m.watcherDone)
	for {
		select {
		case <-ctx.Done():
			return
		case done := <-m.diagnosisRequests:
			m.diagnose(ctx)
			close(done)
		case <-time.After(presence.Interval):
			stats := m.poller.Stats()
			symptom := cmp.Or(stats.SettleCause, stats.FetchCause, m.pools.Main().Err())
			if symptom != nil || m.poolUnresponsive.Load() || m.incident.Load() != nil {
				m.diagnose(ctx)
			}
		}
	}
}

// awaitDiagnosis requests a diagnosis from [Monitor.watchIncidents] and waits for it. It returns at
// once if an incident is already known, so only the first readiness probe waits while a lock is
// confirmed. The diagnosis continues even if that probe times out.
func (m *Monitor) awaitDiagnosis(ctx context.Context) {
	if m.incident.Load() != nil {
		return
	}
	done := make(chan struct{})
	select {
	case m.diagnosisRequests <- done:
	case <-m.watcherDone:
		return
	case <-ctx.Done():
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// explainPool adds the known incident to the error of a full or unresponsive pool. If the pool is
// unresponsive for no known reason, it sets poolUnresponsive, which triggers a diagnosis.
func (m *Monitor) explainPool(err error) error {
	full := errors.Is(err, pgsession.ErrPoolFull)
	unresponsive := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pgsession.ErrNoSession)
	cause := m.incident.Load()
	switch {
	case full && cause != nil:
		return fmt.Errorf("%w: %w", pgsession.ErrPoolFull, cause) // A larger pool would fill too.
	case unresponsive && cause != nil:
		return fmt.Errorf("%w: %w", err, cause)
	case unresponsive:
		m.poolUnresponsive.Store(true)
		return fmt.Errorf("%w; %s", err, incident.FullPoolerAdvice)
	}
	return err
}

// withDiagnosisConn calls fn with a connection that is likely to respond. If the pool is
// unresponsive, as it is behind a saturated pooler, and there is a ListenURL, it connects directly.
func (m *Monitor) withDiagnosisConn(ctx context.Context, fn func(*pgx.Conn) error) error {
	if !m.HasListenURL || !m.poolUnresponsive.Load() {
		return pgsession.EvenIfFull(ctx, m.db.Pool, fn)
	}
	conn, err := m.db.Unchecked(ctx, "diagnosis")
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return fn(conn)
}

// diagnoseTimeout limits each wait of [Monitor.diagnose], which needs a second to confirm a lock.
const diagnoseTimeout = 5 * incident.LockedAfter

// diagnose checks whether a lock or a read-only setting hinders this worker, and stores the result
// in m.incident. It logs the start and the end of an incident.
func (m *Monitor) diagnose(ctx context.Context) {
	self := incident.Workers{
		Roles:       []string{m.db.Pool.Config().ConnConfig.User},
		Audit:       m.Audit,
		LockedEvent: m.State().fault.Kind == presence.LockedEvent,
	}

	queryCtx, cancel := timeout.PerWait(ctx, diagnoseTimeout)
	defer cancel()
	var found *incident.Incident
	err := m.withDiagnosisConn(queryCtx, func(conn *pgx.Conn) (err error) {
		q := eventsdb.New(pgsession.Statements(conn))
		found, err = incident.FindLock(queryCtx, q, self)
		if err == nil && found == nil {
			found, err = incident.FindReadOnly(queryCtx, q, self)
		}
		return err
	})
	if ctx.Err() != nil { // An interrupted check is inconclusive.
		return
	}
	if found == nil {
		m.poolUnresponsive.Store(queryCtx.Err() != nil)
	}

	// A failed diagnosis clears the incident too, so that a stale one does not hide an outage.
	before := m.incident.Swap(found)
	switch {
	case found != nil && (before == nil || before.Title != found.Title):
		m.Log.Warn().Str("kind", string(found.Kind)).Err(found).Msg("database_incident")
	case found == nil && before != nil && err == nil:
		m.Log.Info().Str("kind", string(before.Kind)).Msg("database_incident_ended")
	}
}
