package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
	"github.com/outbox/outbox/internal/schema"
	"github.com/outbox/outbox/internal/worker/presence"
	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller"
)

// Health is what a worker knows about itself.
type Health struct {
	// Running is true while Run or Drain works on the database.
	Running bool
	// Owner is true while this worker fetches events, and false on a standby.
	Owner bool
	// Partitions is how many of the 64 partitions this worker handles: all of them,
	// unless others share the outbox with it; none on a standby.
	Partitions int
	// Keeper is true at the one owner that also counts the backlog, archives, and tells publishers
	// whether to notify.
	Keeper bool
	// Connected is true while a session listens for notifications. None does with [Config.Pooled] or
	// in Drain, and that is no fault.
	Connected bool
	// Listening is true while notifications are known to arrive.
	Listening bool
	// Degraded is true while something is wrong but the worker still works, and Reason says what,
	// in one line. Mostly notifications do not arrive: then the worker polls every
	// [Config.DegradedPollInterval].
	Degraded bool
	Reason   string
	// InFlight counts events that were fetched and whose outcome is not written yet. Handling
	// counts those that a handler works on or that wait for its connection, and Unsettled those
	// that only wait for the write.
	InFlight, Handling, Unsettled int
	// LastSweep is when this owner's sweep last got through the events that a subscriber has yet to
	// get; zero before that, and on a standby.
	LastSweep time.Time
	// OldestPending is the age of the oldest event in flight. It is updated each second.
	OldestPending time.Duration
	// Rescues counts events that only the sweep found. It should stay 0: see "Rescued events" in
	// docs/operations.md.
	Rescues int64
	// NotEnvelopes counts events whose payload was not an envelope.
	NotEnvelopes int64
	// Reconnects counts how often the listener has connected again.
	Reconnects int64
	// Wakes counts what made this worker look for events, while it was the owner.
	Wakes Wakes
	// ClockOffset is how far the database's clock is ahead of this machine's.
	ClockOffset time.Duration
	// Receivers says of each subscriber whether its receiver is there.
	Receivers []Receiver
}

// Receiver is where a subscriber sends events.
type Receiver struct {
	Subscriber string
	// AwaySince is since when the receiver is unavailable, and Reason the error that showed it. Its
	// events wait and use up no attempts. Zero: it is there.
	AwaySince time.Time
	Reason    string
}

// Wakes counts what made a worker look for events, by kind.
type Wakes struct {
	Notifications int64 // a publisher notified, or the worker began to listen
	Calls         int64 // of [Worker.Wake]
	Gates         int64 // publishers begin to notify, and had not before
	Looks         int64 // polls every few milliseconds while events come fast
	Polls         int64 // slow polls: see [Config.PollInterval]
	Retries       int64 // a failed event was due again
	Redrives      int64 // somebody made dead letters due
}

// Health returns a snapshot. It is cheap and does not ask the database.
func (w *Worker) Health() Health {
	h, _ := w.healthAndFault()
	return h
}

// healthAndFault also returns the fault that the worker reports to `outbox status`. That leaves out
// the causes that status finds in the database by itself.
func (w *Worker) healthAndFault() (Health, presence.Fault) {
	p := w.poller.Load()
	if p == nil {
		return Health{Reason: "not running"}, presence.Fault{}
	}
	var hears listener.State
	if l := w.listener.Load(); l != nil {
		hears = l.State()
	}
	h, fault := health(p.Stats(), hears, w.dispatcher.Stalled(), schema.RefuseNewer(int(w.schemaVersion.Load())))
	h.ClockOffset = w.clock.ahead()
	if wrong := w.clock.differences(); wrong != "" && !h.Degraded {
		h.degrade(wrong)
		fault = presence.Fault{Kind: presence.Clock, Reason: wrong}
	}

	// Each of these can cause the reasons above it, and so replaces them.
	if reason := w.hindrance.Load(); reason != nil {
		h.degrade(*reason)
	}
	db := w.database.Load()
	if err := db.checkOwnerSession(); err != nil {
		h.degrade(errtext.Line(err))
		fault = presence.FaultOf(presence.NoSession, err)
	}
	if err := db.monitors.err(); err != nil {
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

// withCause adds an incident of the database to the symptom that the worker has noticed, if any.
func withCause(cause *incident.Incident, symptom string) string {
	if symptom == "" {
		return cause.Error()
	}
	symptom, _, _ = strings.Cut(symptom, ": ") // The rest guesses at the cause.
	return symptom + ": " + cause.Error()
}

// Check returns nil while the worker does its job, as the owner or a standby, and else the reason.
// Use it as a readiness probe: [Worker.ReadyHandler] does, over HTTP.
//
// Faults that leave the worker working are no error: [Worker.Health] shows them as degraded. So a
// worker stays ready after a newer build has migrated the database. It is not ready while its
// address leads to a server in recovery ([ErrStandby]), or while it cannot open its session.
//
// Check asks the database on a connection of the worker's pool, so give ctx a deadline. If no
// connection becomes free before then, the error says that the pool is full. Check also finds a
// locked table and a read-only server, which [Worker.Health] then names.
func (w *Worker) Check(ctx context.Context) error {
	db := w.database.Load()
	p := w.poller.Load()
	if db == nil || p == nil {
		return errors.New("the worker is not running")
	}
	select {
	case <-p.Started():
	default:
		return errors.New("the worker does not know yet whether it is the owner or a standby")
	}
	if err := db.checkPool(ctx); err != nil {
		return db.explainPool(err)
	}
	if err := db.checkOwnerSession(); err != nil {
		return err
	}
	queries := eventsdb.New(pgsession.Statements(db.pool))
	version, err := queries.SchemaVersion(ctx)
	if err != nil {
		return fmt.Errorf("reach the database: %w", err)
	}
	w.noteSchema(version)
	if err := preflight.CheckVersion(version); err != nil {
		return err
	}
	if err := w.checkObstacles(ctx, queries); err != nil {
		return err
	}
	db.awaitDiagnosis(ctx)
	return nil
}

// obstacleInterval is how often a worker asks whether row-level security has been switched on. Its
// fetches would find nothing, without an error.
const obstacleInterval = 15 * time.Second

func (w *Worker) watchObstacles(ctx context.Context, db *database) {
	for pause.For(ctx, obstacleInterval) == nil {
		asking, cancel := context.WithTimeout(ctx, readyTimeout)
		_ = w.checkObstacles(asking, eventsdb.New(pgsession.Statements(db.pool))) // others report an outage
		if w.listener.Load() == nil {                                             // else the listener's probes read it
			_ = w.clock.read(asking, db.pool, w.cfg.Log)
		}
		cancel()
	}
}

// checkObstacles returns what keeps the worker from delivering, and logs a change.
func (w *Worker) checkObstacles(ctx context.Context, queries *eventsdb.Queries) error {
	err := preflight.CheckObstacles(ctx, queries, zerolog.Nop())
	switch {
	case errors.Is(err, ErrPrivileges) && w.hindrance.Swap(new(err.Error())) == nil:
		w.cfg.Log.Error().Err(err).Msg("row_security")
	case err == nil && w.hindrance.Swap(nil) != nil:
		w.cfg.Log.Info().Msg("row_security_recovered")
	}
	return err
}

// noteSchema takes in the schema's version. A newer one is no error, because migrations only add:
// it shows in [Worker.Health], and the log says so once.
func (w *Worker) noteSchema(version int32) {
	before := w.schemaVersion.Swap(version)
	if newer := schema.RefuseNewer(int(version)); newer != nil && before <= schema.Latest {
		w.cfg.Log.Warn().Err(newer).Msg("newer_schema")
	}
}

func health(p poller.Stats, l listener.State, stalled []dispatch.Stalled, newerSchema error) (Health, presence.Fault) {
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
	var away []Receiver
	for _, r := range p.Receivers {
		h.Receivers = append(h.Receivers, Receiver(r))
		if !r.AwaySince.IsZero() {
			away = append(away, Receiver(r))
		}
	}
	var fault presence.Fault
	switch {
	case p.SettleCause != nil:
		h.degrade("delivered events cannot be marked as published: " + strings.Join(strings.Fields(p.SettleCause.Error()), " "))
		return h, presence.FaultOf(presence.Marks, p.SettleCause)
	case p.FetchCause != nil:
		h.degrade("events cannot be fetched: " + strings.Join(strings.Fields(p.FetchCause.Error()), " "))
		return h, presence.FaultOf(presence.Fetches, p.FetchCause)
	case len(stalled) > 0:
		fault.Kind = presence.Stalled
		h.degrade(fmt.Sprintf("the receiver of %s has taken nothing since %s: events wait, and use up no attempt",
			stalled[0].Subscriber, stalled[0].Since.UTC().Format(time.RFC3339)))
	case len(away) > 0:
		h.degrade(fmt.Sprintf("the receiver of %s is away since %s: events wait, and use up no attempt: %s",
			away[0].Subscriber, away[0].AwaySince.UTC().Format(time.RFC3339), strings.Join(strings.Fields(away[0].Reason), " ")))
	case l.Degraded:
		fault.Kind = presence.Polling
	case p.Unannounced:
		fault.Kind = presence.Unannounced
		h.degrade("events arrive that no notification announced: see `outbox migrate notify`")
	case p.Owner && p.Gate == poller.GateLost:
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
