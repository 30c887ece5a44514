package outbox

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/internal/worker/health"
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
	// not arrive, and the worker polls every [Config.DegradedPollInterval]. The worker is also
	// degraded while a handler is still running a second or more after its timeout.
	Degraded bool
	// Reason describes the fault in one line.
	Reason string
	// InCopy is true while the worker waits, because the database is a copy of production.
	InCopy bool `json:",omitempty"`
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
	// Rescues counts events that only the sweep found. It should stay 0: see
	// https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events.
	Rescues int64
	// NotEnvelopes counts events whose payload was not a standard envelope of version and data.
	NotEnvelopes int64
	// Reconnects counts the reconnections of the LISTEN session.
	Reconnects int64
	// Wakes counts this worker's wake-ups while it was an owner.
	Wakes Wakes
	// ClockOffset is how far the database's clock is ahead of this machine's.
	ClockOffset time.Duration
	// Receivers holds the availability of each subscriber's receiver. A receiver that was
	// unavailable at the end of a drain stays so, also between drains, until it accepts an event or
	// a drain leaves no event waiting.
	Receivers []Receiver
	// NextRunBy is when [Config.NextRunWithin] ends, counted from this worker's last completed
	// drain. It is zero before the first one, after a drain that has failed, and once Run is
	// called.
	NextRunBy time.Time `json:",omitzero"`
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
	s := w.state()
	var receivers []Receiver
	for _, r := range w.drains.WithOutages(s.Poller.Receivers) {
		receivers = append(receivers, Receiver(r))
	}
	if !s.Running {
		return Health{Reason: "not running", Receivers: receivers, NextRunBy: w.drains.NextBy()}
	}
	return Health{
		Running:       true,
		Owner:         s.Poller.Owner,
		Partitions:    s.Poller.Partitions,
		Keeper:        s.Poller.Keeper,
		Connected:     s.Listener.Connected,
		Listening:     s.Listener.Healthy,
		Degraded:      s.Degraded,
		Reason:        s.Reason,
		InCopy:        errors.Is(s.Poller.FetchCause, schema.ErrCopy),
		InFlight:      s.Poller.InFlight,
		Handling:      s.Poller.Handling,
		Unsettled:     s.Poller.Unsettled,
		LastSweep:     s.Poller.LastSweep,
		OldestPending: s.Poller.OldestPending,
		Rescues:       s.Poller.Rescues,
		NotEnvelopes:  s.Poller.NotEnvelopes,
		Reconnects:    s.Listener.Reconnects,
		Wakes:         Wakes(s.Poller.Wakes),
		ClockOffset:   w.clock.Offset(),
		Receivers:     receivers,
		NextRunBy:     w.drains.NextBy(),
	}
}

func (w *Worker) state() health.State {
	if w.poller.Load() == nil {
		return health.State{}
	}
	return w.database.Load().monitor.State()
}

// Check is a readiness check. It returns nil while the worker is running as an owner or a standby,
// and otherwise the reason why it is not ready. [Worker.ReadyHandler] serves it over HTTP.
//
// Faults that leave the worker running are not errors; [Worker.Health] reports them as degraded.
// For example, a worker stays ready after a newer build has migrated the database. It is not ready
// while it is connected to a server in recovery ([ErrStandby]), waits in a copy of production, or
// cannot open the session that holds its lock.
//
// Check queries the database through the worker's pool, so give ctx a deadline. If no connection
// becomes free in time, the error says that the pool is full. Check also detects a locked table and
// a read-only server, which [Worker.Health] then reports.
func (w *Worker) Check(ctx context.Context) error {
	if w.poller.Load() == nil {
		return errors.New("the worker is not running")
	}
	db := w.database.Load()
	return db.monitor.Check(db.WithLoginBackoff(ctx))
}

// LiveHandler answers a liveness probe with 200 while the process runs. It does not check the
// database, because a restart of the worker would not repair one. `outbox run --admin-addr` serves
// it as /livez.
func (w *Worker) LiveHandler() http.Handler { return health.LiveHandler() }

// ReadyHandler answers a readiness probe within two seconds: with 200 if [Worker.Check] returns
// nil, and with 503 otherwise. `outbox run --admin-addr` serves it as /readyz. The body is a JSON
// object:
//
//	status      "ready" or "not ready"
//	role        "owner" or "standby"; absent if the worker is not ready
//	partitions  the number of partitions, out of 64, that the worker holds
//	degraded    true if the worker keeps running despite a fault
//	reason      the fault, in one line; absent if there is none
//	in_flight   the number of fetched events whose outcome is not written yet
//	unsettled   the number of handled events whose outcome is not written yet
//
// The Outbox-Unchecked header lists the problems that the probe cannot detect, and the commands
// that can.
func (w *Worker) ReadyHandler() http.Handler { return health.ReadyHandler(w.Check, w.state) }
