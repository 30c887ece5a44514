package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/presence"
	"github.com/outbox/outbox/poller"
)

// report keeps the worker's row of events.outbox_replica up to date until ctx ends. It begins when
// started is closed, or else after a second, so a short drain writes nothing. It calls reported
// after each update.
func (w *Worker) report(ctx context.Context, db *database, p *poller.Poller, started <-chan struct{}, reported func()) {
	select {
	case <-started:
	case <-time.After(presence.Interval):
	case <-ctx.Done():
		return
	}
	reporter := presence.NewReporter(db.pool, w.cfg.Log)
	defer reporter.Withdraw(ctx)
	report := presence.Report{
		Process:       presence.ThisProcess(),
		Group:         w.cfg.Group,
		Pooled:        db.pooled,
		Audit:         w.cfg.Audit,
		Subscribers:   strings.Join(slices.Sorted(slices.Values(w.dispatcher.Subscribers())), "\n"),
		Subscriptions: w.subscriptionsChecksum(),
	}
	for {
		_, report.Fault = w.healthAndFault()
		report.Session = db.ownerPID.Load()
		if db.pooled {
			report.Session = p.Stats().SessionPID
		}
		reporter.Update(ctx, report)
		reported()
		if pause.For(ctx, presence.Interval) != nil {
			return
		}
	}
}

// subscriptionsChecksum is equal for workers whose subscribers take the same types.
func (w *Worker) subscriptionsChecksum() uint32 {
	var subscriptions []string
	names := w.dispatcher.Subscribers()
	for i, types := range w.dispatcher.Types() {
		for _, eventType := range types {
			subscriptions = append(subscriptions, fmt.Sprintf("%q %q", names[i], eventType))
		}
	}
	slices.Sort(subscriptions)
	return crc32.ChecksumIEEE(fmt.Append(nil, subscriptions))
}

// watchIncidents asks the database for the cause while statements fail or wait, until a known
// incident has ended, and for each readiness probe. Otherwise it runs no query.
func (w *Worker) watchIncidents(ctx context.Context, db *database, p *poller.Poller) {
	defer close(db.unwatched)
	for {
		select {
		case <-ctx.Done():
			return
		case done := <-db.diagnoses:
			w.diagnose(ctx, db)
			close(done)
		case <-time.After(presence.Interval):
			stats := p.Stats()
			symptom := cmp.Or(stats.SettleCause, stats.FetchCause, db.monitors.ofWorker().err())
			if symptom != nil || db.poolSilent.Load() || db.incident.Load() != nil {
				w.diagnose(ctx, db)
			}
		}
	}
}

// awaitDiagnosis asks [Worker.watchIncidents] for a diagnosis, unless an incident is known. So only
// the first probe waits while a lock is confirmed, and the diagnosis survives that probe's timeout.
func (db *database) awaitDiagnosis(ctx context.Context) {
	if db.incident.Load() != nil {
		return
	}
	done := make(chan struct{})
	select {
	case db.diagnoses <- done:
	case <-db.unwatched:
		return
	case <-ctx.Done():
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// explainPool adds the cause to the error of a pool that is full or does not answer. If none is
// known, it starts the search for one.
func (db *database) explainPool(err error) error {
	full := errors.Is(err, pgsession.ErrPoolFull)
	silent := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pgsession.ErrNoSession)
	cause := db.incident.Load()
	switch {
	case full && cause != nil:
		return fmt.Errorf("%w: %w", pgsession.ErrPoolFull, cause) // A larger pool would fill too.
	case silent && cause != nil:
		return fmt.Errorf("%w: %w", err, cause)
	case silent:
		db.poolSilent.Store(true)
		return fmt.Errorf("%w; %s", err, incident.FullPoolerAdvice)
	}
	return err
}

// forDiagnosis calls do with a connection that is likely to answer. That is one to the direct
// address, if there is one and the pool is silent, as behind a full pooler.
func (db *database) forDiagnosis(ctx context.Context, do func(*pgx.Conn) error) error {
	if !db.split || !db.poolSilent.Load() {
		return pgsession.EvenIfFull(ctx, db.pool, do)
	}
	conn, err := db.dial(ctx, db.direct, "diagnosis", db.timeout)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return do(conn)
}

// diagnoseTimeout limits [Worker.diagnose], which needs a second to confirm a lock.
const diagnoseTimeout = 5 * incident.LockedAfter

// diagnose checks for a lock or a read-only default that hinders this worker, and logs a change.
func (w *Worker) diagnose(ctx context.Context, db *database) {
	_, fault := w.healthAndFault()
	self := incident.Workers{Roles: []string{db.main.User}, Audit: w.cfg.Audit, LockedEvent: fault.Kind == presence.LockedEvent}
	asking, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	var found *incident.Incident
	err := db.forDiagnosis(asking, func(conn *pgx.Conn) (err error) {
		q := eventsdb.New(pgsession.Statements(conn))
		found, err = incident.FindLock(asking, q, self)
		if err == nil && found == nil {
			found, err = incident.FindReadOnly(asking, q, self)
		}
		return err
	})
	if ctx.Err() != nil { // An interrupted check shows nothing.
		return
	}
	if found == nil {
		db.poolSilent.Store(asking.Err() != nil)
	}
	// After an error found is nil, so that an old incident does not hide an outage.
	before := db.incident.Swap(found)
	switch {
	case found != nil && (before == nil || before.Title != found.Title):
		w.cfg.Log.Warn().Str("kind", string(found.Kind)).Err(found).Msg("database_incident")
	case found == nil && before != nil && err == nil:
		w.cfg.Log.Info().Str("kind", string(before.Kind)).Msg("database_incident_ended")
	}
}
