package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/connect"
	"github.com/outbox/outbox/internal/worker/handlertx"
	"github.com/outbox/outbox/internal/worker/presence"
	"github.com/outbox/outbox/poller"
)

// database holds a worker's connections, and what the worker knows about their health.
type database struct {
	*connect.Database
	monitors handlertx.Monitors

	// incident is the blocking lock or read-only setting that the last diagnosis found, or nil.
	incident atomic.Pointer[incident.Incident]
	// poolUnresponsive is set when a statement on the pool times out. It is cleared when a
	// diagnosis finishes in time and finds no incident.
	poolUnresponsive atomic.Bool
	// diagnosisRequests carries requests to [Worker.watchIncidents]. Each request is a channel that
	// is closed when the diagnosis is done.
	diagnosisRequests chan chan struct{}
	// watcherDone is closed when [Worker.watchIncidents] has returned.
	watcherDone chan struct{}
}

// checkPool returns an error unless the main pool provides a connection to the primary before ctx
// is done. If all connections are in use, it reports a full pool, not an unreachable database.
func (db *database) checkPool(ctx context.Context) error {
	monitor := db.monitors.Main()
	fullErr := monitor.Err()
	if fullErr == nil {
		fullErr = monitor.Update(ctx)
	}
	err := pgsession.FollowPrimary(ctx, db.Main())
	switch {
	case err == nil:
		return nil
	case fullErr != nil && errors.Is(err, context.DeadlineExceeded):
		return fullErr
	}
	return fmt.Errorf("reach the database: %w", err)
}

// reportPresence keeps the worker's row in events.outbox_replica up to date until ctx is done.
// `outbox status` reads the worker's host, version and current fault from that row.
//
// The first write happens when started is closed, or after a second at the latest, so a short drain
// writes nothing. reported is called after each update.
func (w *Worker) reportPresence(ctx context.Context, db *database, p *poller.Poller, started <-chan struct{}, reported func()) {
	select {
	case <-started:
	case <-time.After(presence.Interval):
	case <-ctx.Done():
		return
	}

	reporter := presence.NewReporter(db.Pool, w.cfg.Log)
	defer reporter.Withdraw(ctx)
	if started != nil { // A permanent worker supersedes the group's last drain.
		reporter.RecordRun(ctx, w.cfg.Group, presence.Run{})
	}
	report := presence.Report{
		Process:       presence.ThisProcess(),
		Group:         w.cfg.Group,
		Pooled:        w.cfg.Pooled,
		Audit:         w.cfg.Audit,
		Subscribers:   strings.Join(slices.Sorted(slices.Values(w.dispatcher.Subscribers())), "\n"),
		Subscriptions: w.subscriptionsChecksum(),
	}
	for {
		health, fault := w.healthAndFault()
		report.Fault = fault
		report.Limits = w.limitsOf(health.Receivers)
		stats := p.Stats()
		report.Session = db.OwnerPID()
		if w.cfg.Pooled {
			report.Session = stats.SessionPID
		}
		if !stats.StopBy.IsZero() && stats.Handling > 0 {
			by := stats.StopBy.Add(w.clock.Offset()).UTC().Truncate(time.Second)
			report.Stop = presence.Stop{Calls: stats.Handling, By: by}
		}
		reporter.Update(ctx, report)
		reported()
		if pause.For(ctx, presence.Interval) != nil {
			return
		}
	}
}

// limitsOf returns the receivers' adaptive rate limits, or nil if there are none.
func (w *Worker) limitsOf(receivers []Receiver) *presence.Limits {
	limits := make(presence.Limits)
	for _, r := range receivers {
		if r.Rate > 0 {
			name := groups.Stored(w.cfg.Group, r.Subscriber)
			limits[name] = presence.Limit{Rate: r.Rate, Status: presence.HTTPStatus(r.RateReason)}
		}
	}
	if len(limits) == 0 {
		return nil
	}
	return &limits
}

// reportRun records a completed drain, which `outbox status` shows until the group runs again.
func (w *Worker) reportRun(ctx context.Context, db *database, waiting []string) {
	run := presence.Run{EndedAt: time.Now().Add(w.clock.Offset()).UTC(), Unavailable: make(map[string]string)}
	if w.cfg.NextRunWithin > 0 {
		run.NextBy = run.EndedAt.Add(w.cfg.NextRunWithin)
	}
	for _, name := range waiting {
		if text, failed := w.recorder.Load().LatestError(name); failed {
			run.Unavailable[groups.Stored(w.cfg.Group, name)] = presence.HTTPStatus(text)
		}
	}
	presence.NewReporter(db.Pool, w.cfg.Log).RecordRun(ctx, w.cfg.Group, run)
}

// subscriptionsChecksum returns a checksum of all pairs of subscriber and event type. It does not
// depend on the order of the Subscribe calls.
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

// watchIncidents finds the cause of failing or hanging statements. An incident is a condition in
// the database that hinders the worker, such as a table lock or a read-only setting.
//
// It runs a diagnosis periodically while there is a symptom or a known incident, and on request for
// each readiness probe. Otherwise it runs no queries.
func (w *Worker) watchIncidents(ctx context.Context, db *database, p *poller.Poller) {
	defer close(db.watcherDone)
	for {
		select {
		case <-ctx.Done():
			return
		case done := <-db.diagnosisRequests:
			w.diagnose(ctx, db)
			close(done)
		case <-time.After(presence.Interval):
			stats := p.Stats()
			symptom := cmp.Or(stats.SettleCause, stats.FetchCause, db.monitors.Main().Err())
			if symptom != nil || db.poolUnresponsive.Load() || db.incident.Load() != nil {
				w.diagnose(ctx, db)
			}
		}
	}
}

// awaitDiagnosis requests a diagnosis from [Worker.watchIncidents] and waits for it. It returns at
// once if an incident is already known, so only the first readiness probe waits while a lock is
// confirmed. The diagnosis continues even if that probe times out.
func (db *database) awaitDiagnosis(ctx context.Context) {
	if db.incident.Load() != nil {
		return
	}
	done := make(chan struct{})
	select {
	case db.diagnosisRequests <- done:
	case <-db.watcherDone:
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
func (db *database) explainPool(err error) error {
	full := errors.Is(err, pgsession.ErrPoolFull)
	unresponsive := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pgsession.ErrNoSession)
	cause := db.incident.Load()
	switch {
	case full && cause != nil:
		return fmt.Errorf("%w: %w", pgsession.ErrPoolFull, cause) // A larger pool would fill too.
	case unresponsive && cause != nil:
		return fmt.Errorf("%w: %w", err, cause)
	case unresponsive:
		db.poolUnresponsive.Store(true)
		return fmt.Errorf("%w; %s", err, incident.FullPoolerAdvice)
	}
	return err
}

// withDiagnosisConn calls fn with a connection that is likely to respond. If the pool is
// unresponsive, as it is behind a saturated pooler, and there is a ListenURL, it connects directly.
func (w *Worker) withDiagnosisConn(ctx context.Context, db *database, fn func(*pgx.Conn) error) error {
	if w.cfg.ListenURL == "" || !db.poolUnresponsive.Load() {
		return pgsession.EvenIfFull(ctx, db.Pool, fn)
	}
	conn, err := db.Unchecked(ctx, "diagnosis")
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return fn(conn)
}

// diagnoseTimeout limits each wait of [Worker.diagnose], which needs a second to confirm a lock.
const diagnoseTimeout = 5 * incident.LockedAfter

// diagnose checks whether a lock or a read-only setting hinders this worker, and stores the result
// in db.incident. It logs the start and the end of an incident.
func (w *Worker) diagnose(ctx context.Context, db *database) {
	_, fault := w.healthAndFault()
	self := incident.Workers{
		Roles:       []string{db.Pool.Config().ConnConfig.User},
		Audit:       w.cfg.Audit,
		LockedEvent: fault.Kind == presence.LockedEvent,
	}

	queryCtx, cancel := timeout.PerWait(ctx, diagnoseTimeout)
	defer cancel()
	var found *incident.Incident
	err := w.withDiagnosisConn(queryCtx, db, func(conn *pgx.Conn) (err error) {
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
		db.poolUnresponsive.Store(queryCtx.Err() != nil)
	}

	// A failed diagnosis clears the incident too, so that a stale one does not hide an outage.
	before := db.incident.Swap(found)
	switch {
	case found != nil && (before == nil || before.Title != found.Title):
		w.cfg.Log.Warn().Str("kind", string(found.Kind)).Err(found).Msg("database_incident")
	case found == nil && before != nil && err == nil:
		w.cfg.Log.Info().Str("kind", string(before.Kind)).Msg("database_incident_ended")
	}
}
