package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
	"github.com/outbox/outbox/internal/schema"
	"github.com/outbox/outbox/internal/worker/presence"
	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller"
)

// Health is a snapshot of a worker's state. See [Worker.Health].
type Health struct {
	// Running is true while Run or Drain is active and has connected to the database.
	Running bool
	// Owner is true while this worker fetches events, and false on a standby.
	Owner bool
	// Partitions is the number of partitions, out of 64, that this worker holds. Aggregates are
	// hashed into partitions, which replicas divide among themselves. It is 0 on a standby.
	Partitions int
	// Keeper is true for the leader among a group's replicas. The leader also counts the backlog,
	// runs the daily archive, and controls whether publishers send NOTIFY.
	Keeper bool
	// Connected is true while the LISTEN session is open. It is always false with [Config.Pooled]
	// and during Drain, which do not use LISTEN.
	Connected bool
	// Listening is true while notifications are known to arrive.
	Listening bool
	// Degraded is true while the worker keeps running despite a fault. Most often notifications do
	// not arrive, and the worker polls every [Config.DegradedPollInterval].
	Degraded bool
	// Reason describes the fault in one line.
	Reason string
	// InFlight counts the fetched events whose outcome is not written yet. Of these, Handling
	// counts the events that are in a handler or wait for its database connection, and Unsettled
	// counts the events that wait only for the write.
	InFlight, Handling, Unsettled int
	// LastSweep is when the sweep last completed a pass over a subscriber's undelivered events. The
	// sweep is a slow background scan for events that the regular fetches missed. LastSweep is zero
	// before the first pass, and on a standby.
	LastSweep time.Time
	// OldestPending is the age of the oldest event in flight. It is updated each second.
	OldestPending time.Duration
	// Rescues counts events that only the sweep found. It should stay 0: see "Rescued events" in
	// docs/operations.md.
	Rescues int64
	// NotEnvelopes counts events whose payload was not a standard envelope of version and data.
	NotEnvelopes int64
	// Reconnects counts the reconnections of the LISTEN session.
	Reconnects int64
	// Wakes counts this worker's wake-ups while it was an owner.
	Wakes Wakes
	// ClockOffset is how far the database's clock is ahead of this machine's.
	ClockOffset time.Duration
	// Receivers holds the availability of each subscriber's receiver.
	Receivers []Receiver
}

// Receiver is the state of the system to which a subscriber sends events, such as a broker.
type Receiver struct {
	Subscriber string
	// AwaySince is when the receiver became unavailable, or zero if it is available. During an
	// outage, the subscriber's events wait without using up attempts.
	AwaySince time.Time
	// Reason is the error that showed the receiver to be unavailable.
	Reason string
	// Rate is the adaptive rate limit in calls per second, or 0 if the worker does not limit itself.
	// RateReason is the error that last lowered the limit.
	Rate       float64 `json:",omitempty"`
	RateReason string  `json:",omitempty"`
}

// Wakes counts how often a worker woke up to fetch events, by cause.
type Wakes struct {
	Notifications int64 // notifications from publishers, and the start of each LISTEN
	Calls         int64 // calls of [Worker.Wake]
	Gates         int64 // catch-up fetches after a time in which publishers did not notify
	Looks         int64 // fast polls while events arrive at a high rate
	Polls         int64 // fallback polls: see [Config.PollInterval]
	Retries       int64 // retries that became due
	Redrives      int64 // operators' requests to retry dead letters
}

// Health returns a snapshot of the worker's state. It is cheap and does not query the database.
func (w *Worker) Health() Health {
	h, _ := w.healthAndFault()
	return h
}

// healthAndFault returns the worker's health, and the fault to report to `outbox status`. The fault
// omits causes that the status command can find in the database by itself.
func (w *Worker) healthAndFault() (Health, presence.Fault) {
	p := w.poller.Load()
	if p == nil {
		return Health{Reason: "not running"}, presence.Fault{}
	}

	var listenerState listener.State
	if l := w.listener.Load(); l != nil {
		listenerState = l.State()
	}
	newerSchema := schema.RefuseNewer(int(w.schemaVersion.Load()))
	h, fault := buildHealth(p.Stats(), listenerState, w.dispatcher.Stalled(), newerSchema)
	h.ClockOffset = w.clock.Offset()
	if warning := w.clock.Warning(); warning != "" && !h.Degraded {
		h.degrade(warning)
		fault = presence.Fault{Kind: presence.Clock, Reason: warning}
	}

	// Each check below overrides the reason set above it, because it may have found the root cause.
	if reason := w.obstacle.Load(); reason != nil {
		h.degrade(*reason)
	}
	db := w.database.Load()
	if err := db.OwnerErr(); err != nil {
		h.degrade(errtext.Line(err))
		fault = presence.FaultOf(presence.NoSession, err)
	}
	if err := db.monitors.Err(); err != nil {
		h.degrade(errtext.Line(err))
		fault = presence.FaultOf(presence.PoolFull, err)
	}
	if cause := db.incident.Load(); cause != nil {
		h.degrade(withCause(cause, h.Reason))
	}
	return h, fault
}

func (h *Health) degrade(reason string) {
	h.Degraded = true
	h.Reason = reason
}

// withCause joins the symptom that the worker noticed, if any, with the database incident that
// causes it.
func withCause(cause *incident.Incident, symptom string) string {
	if symptom == "" {
		return cause.Error()
	}
	symptom, _, _ = strings.Cut(symptom, ": ") // Drop the symptom's own guess at the cause.
	return symptom + ": " + cause.Error()
}

// Check is a readiness check. It returns nil while the worker is running as an owner or a standby,
// and otherwise the reason why it is not ready. [Worker.ReadyHandler] serves it over HTTP.
//
// Faults that leave the worker running are not errors; [Worker.Health] reports them as degraded.
// For example, a worker stays ready after a newer build has migrated the database. It is not ready
// while it is connected to a server in recovery ([ErrStandby]), or cannot open the session that
// holds its lock.
//
// Check queries the database through the worker's pool, so give ctx a deadline. If no connection
// becomes free in time, the error says that the pool is full. Check also detects a locked table and
// a read-only server, which [Worker.Health] then reports.
func (w *Worker) Check(ctx context.Context) error {
	db := w.database.Load()
	p := w.poller.Load()
	if db == nil || p == nil {
		return errors.New("the worker is not running")
	}
	select {
	case <-p.Started():
	default:
		return cmp.Or(p.Stats().FetchCause, errors.New("the worker does not know yet whether it is the owner or a standby"))
	}

	if err := db.checkPool(ctx); err != nil {
		return db.explainPool(err)
	}
	if err := db.OwnerErr(); err != nil {
		return err
	}

	queries := eventsdb.New(pgsession.Statements(db.Pool))
	installed, err := schema.ReadInstalled(ctx, queries)
	if err != nil {
		return fmt.Errorf("reach the database: %w", err)
	}
	w.recordSchemaVersion(installed.Version)
	if err := preflight.CheckVersion(installed); err != nil {
		return err
	}
	if err := w.checkObstacles(ctx, queries); err != nil {
		return err
	}
	db.awaitDiagnosis(ctx)
	return nil
}

const (
	// obstacleInterval is how often a group's leader checks whether row-level security has been
	// enabled. Row-level security would make fetches return no events, without an error.
	obstacleInterval = 15 * time.Second
	// obstacleIntervalOthers applies to the other replicas, to keep them quiet while they are idle.
	obstacleIntervalOthers = 5 * time.Minute
)

// watchObstacles calls [Worker.checkObstacles] and reads the database's clock periodically, until
// ctx is done. It ignores errors, because other tasks report a database outage.
func (w *Worker) watchObstacles(ctx context.Context, db *database, p *poller.Poller) {
	checkedAt := time.Now()
	for pause.For(ctx, obstacleInterval) == nil {
		if !p.Keeper() && w.obstacle.Load() == nil && time.Since(checkedAt) < obstacleIntervalOthers {
			continue
		}
		checkedAt = time.Now()
		queryCtx, cancel := timeout.PerWait(ctx, readyTimeout)
		_ = w.checkObstacles(queryCtx, eventsdb.New(pgsession.Statements(db.Pool)))
		_ = w.clock.Sync(queryCtx, db.Pool, w.cfg.Log)
		cancel()
	}
}

// checkObstacles returns an error if a database setting, such as row-level security, keeps the
// worker from delivering. It logs when row-level security starts or stops hiding events.
func (w *Worker) checkObstacles(ctx context.Context, queries *eventsdb.Queries) error {
	err := preflight.CheckObstacles(ctx, queries, zerolog.Nop())
	switch {
	case errors.Is(err, ErrPrivileges):
		previous := w.obstacle.Swap(new(err.Error()))
		if previous == nil {
			w.cfg.Log.Error().Err(err).Msg("row_security")
		}
	case err == nil:
		previous := w.obstacle.Swap(nil)
		if previous != nil {
			w.cfg.Log.Info().Msg("row_security_recovered")
		}
	}
	return err
}

// recordSchemaVersion stores the schema's version. A schema newer than this build is not an error,
// because migrations are additive. It is logged once, and shows in [Worker.Health].
func (w *Worker) recordSchemaVersion(version int32) {
	before := w.schemaVersion.Swap(version)
	if newer := schema.RefuseNewer(int(version)); newer != nil && before <= schema.Latest {
		w.cfg.Log.Warn().Err(newer).Msg("newer_schema")
	}
}

// buildHealth combines the states of the poller, the listener and the dispatcher. If there are
// several faults, it reports the most serious one.
func buildHealth(p poller.Stats, l listener.State, stalled []dispatch.Stalled, newerSchema error) (Health, presence.Fault) {
	h := Health{
		Running:       true,
		Owner:         p.Owner,
		Partitions:    p.Partitions,
		Keeper:        p.Keeper,
		Connected:     l.Connected,
		Listening:     l.Healthy,
		Degraded:      l.Degraded,
		Reason:        l.Reason,
		InFlight:      p.InFlight,
		Handling:      p.Handling,
		Unsettled:     p.Unsettled,
		LastSweep:     p.LastSweep,
		OldestPending: p.OldestPending,
		Rescues:       p.Rescues,
		NotEnvelopes:  p.NotEnvelopes,
		Reconnects:    l.Reconnects,
		Wakes:         Wakes(p.Wakes),
	}
	var unavailable []Receiver
	for _, r := range p.Receivers {
		h.Receivers = append(h.Receivers, Receiver(r))
		if !r.AwaySince.IsZero() {
			unavailable = append(unavailable, Receiver(r))
		}
	}

	var fault presence.Fault
	switch {
	case p.SettleCause != nil:
		h.degrade("delivered events cannot be marked as published: " + words.SingleSpaced(p.SettleCause.Error()))
		return h, presence.FaultOf(presence.Marks, p.SettleCause)
	case p.FetchCause != nil:
		h.degrade("events cannot be fetched: " + words.SingleSpaced(p.FetchCause.Error()))
		return h, presence.FaultOf(presence.Fetches, p.FetchCause)
	case len(stalled) > 0:
		fault.Kind = presence.Stalled
		h.degrade(fmt.Sprintf("the receiver of %s has taken nothing since %s: events wait, and use up no attempt",
			stalled[0].Subscriber, stalled[0].Since.UTC().Format(time.RFC3339)))
	case len(unavailable) > 0:
		h.degrade(fmt.Sprintf("the receiver of %s is away since %s: events wait, and use up no attempt: %s",
			unavailable[0].Subscriber, unavailable[0].AwaySince.UTC().Format(time.RFC3339), words.SingleSpaced(unavailable[0].Reason)))
	case l.Degraded:
		fault.Kind = presence.Polling
	case p.Unannounced:
		fault.Kind = presence.Unannounced
		h.degrade("events arrive that no notification announced: see `outbox migrate notify`")
	case p.Owner && p.Gate == poller.GateLost && p.StopBy.IsZero(): // A stop closes that session.
		fault.Kind = presence.Polling
		h.degrade("the session of the gate is not connected: events are found by polling")
	case newerSchema != nil:
		h.degrade(newerSchema.Error())
	}
	if fault.Kind != "" {
		fault.Reason = h.Reason
	}
	return h, fault
}
