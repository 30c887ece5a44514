package readplan

import "time"

// Pace decides when to fetch new events, and whether to rely on notifications or on polling.
//
// NOTIFY gives the lowest latency and costs an idle worker nothing, but PostgreSQL serialises the
// commits that use it. Publishers therefore notify only while an advisory lock, the gate, is
// closed. Pace opens the gate when notifications arrive quickly, the worker lags behind them, or
// publishers wait for one another. The worker then polls actively, until the event rate drops.
type Pace struct {
	// Open is true while the gate should be open, so that publishers do not notify.
	Open bool
	// Frequent is true while notifications arrive often enough to check for contention.
	Frequent bool
	// Fleet stretches the time between polls under load. The gate then opens at a lower event rate.
	Fleet Fleet

	limits     PaceLimits
	congestion congestion
	pollAt     time.Time     // the next active poll
	interval   time.Duration // the current interval between active polls
	fallback   fallback
	relayUntil time.Time // when the latest relay expires

	windowStart time.Time // start of the window in which the rate is measured
	count       int       // notifications in the window, or events while Open
	notifiedAt  time.Time // the latest notification
	contention  evidence  // that publishers wait for the NOTIFY lock
	lag         evidence  // that notifications arrive faster than the worker can fetch
}

// evidence counts the samples that show a condition, minus those that do not. It stays between 0
// and conclusive.
type evidence int

const conclusive evidence = 4

func (e *evidence) add(shown bool) {
	if shown {
		*e = min(*e+1, conclusive)
	} else {
		*e = max(*e-1, 0)
	}
}

// NewPace returns a Pace whose fallback poll uses the slow interval while notifications arrive, and
// the fast one otherwise.
func NewPace(limits PaceLimits, slow, fast time.Duration) Pace {
	return Pace{limits: limits, fallback: fallback{slow: slow, fast: fast}}
}

// RestartFallback restarts the timer of the fallback poll after a fetch.
func (p *Pace) RestartFallback(fetched time.Time, listening bool) {
	p.fallback.restart(fetched, listening)
}

// RecordFound records the number of events that a fetch found, and whether a wake-up had announced
// them. It reports whether the fallback poll found them first.
func (p *Pace) RecordFound(events int, byWake bool) (pollFirst bool) {
	return p.fallback.recordFound(events, byWake)
}

// Unannounced reports whether events are arriving without notifications. That requires the fallback
// poll to find events first twice in a row, because a single poll can simply win the race against a
// notification.
func (p *Pace) Unannounced() bool { return p.fallback.missed > 1 }

// PaceLimits holds the thresholds of a [Pace].
type PaceLimits struct {
	// The gate opens after OpenAt notifications within OpenWithin.
	OpenAt     int
	OpenWithin time.Duration
	// The gate stays open while each window of KeepWithin has at least KeepAt events.
	KeepAt     int
	KeepWithin time.Duration
	// MinInterval is the time between active polls, unless the server is congested. Active polls
	// continue after [Pace].Open turns false, until the gate has actually closed. During that time
	// the interval doubles after each empty poll, up to MaxInterval.
	MinInterval, MaxInterval time.Duration
}

// DefaultPace opens the gate at 800 notifications per second, and closes it below 400 events per
// second. At lower rates, notifications are both cheaper and faster than polling.
var DefaultPace = PaceLimits{
	OpenAt:      16,
	OpenWithin:  20 * time.Millisecond,
	KeepAt:      20,
	KeepWithin:  50 * time.Millisecond,
	MinInterval: 300 * time.Microsecond,
	MaxInterval: 250 * time.Millisecond,
}

const (
	// contendedPublishers is the number of publishers waiting to notify that counts as contention.
	// Contention opens the gate at any rate, because with a slow fsync the rate never gets high.
	contendedPublishers = 2
	// frequentWithin is the time between two notifications below which they count as frequent.
	frequentWithin = 50 * time.Millisecond
	// RelayInterval is how often the replica that operates the gate tells the others that it is
	// still open. Such a relay is costly, because PostgreSQL wakes all sessions that listen.
	RelayInterval = 100 * time.Millisecond
	// relayedPollInterval is the time between the polls that follow a relay.
	relayedPollInterval = 10 * time.Millisecond
)

// Reason is the reason for a fetch.
type Reason int

// The reasons for a fetch.
const (
	ForBacklog      Reason = iota // the last page was full, or rows must be read again
	ForWake                       // a wake-up has arrived
	ForActivePoll                 // publishers may be committing without notifying
	ForFallbackPoll               // a notification may have been lost
)

// Conditions is the state of the worker that [Pace.Next] depends on.
type Conditions struct {
	Woken      bool // a wake-up is pending
	Listening  bool // notifications are known to arrive
	GateClosed bool // all publishers notify
}

// Next returns the time and the reason of the next fetch. While the gate is open, a wake-up waits
// for the next active poll, because events arrive too fast to fetch each one separately.
func (p *Pace) Next(now time.Time, c Conditions) (at time.Time, why Reason) {
	switch {
	case p.Open:
		return p.pollAt, ForActivePoll
	case c.Woken:
		return now, ForWake
	}
	at = p.fallback.nextAt(c.Listening, now)
	if c.GateClosed && !p.pollAt.Before(p.relayUntil) {
		return at, ForFallbackPoll
	}
	if p.pollAt.Before(at) {
		at = p.pollAt
	}
	return at, ForActivePoll
}

// RecordRelay starts active polls, which end unless another relay follows.
func (p *Pace) RecordRelay(now time.Time) {
	p.relayUntil = now.Add(p.Fleet.Stretch(2 * RelayInterval))
}

// RecordNotifications records n notifications, and opens the gate if their rate is high enough.
func (p *Pace) RecordNotifications(now time.Time, n int) {
	if n == 0 || p.Open {
		return
	}
	p.Frequent = n > 1 || now.Sub(p.notifiedAt) < p.Fleet.Stretch(frequentWithin)
	p.notifiedAt = now
	if now.Sub(p.windowStart) > p.Fleet.Stretch(p.limits.OpenWithin) {
		p.windowStart = now
		p.count = 0
	}
	p.count += n
	if p.count >= p.limits.OpenAt {
		p.startWindow(now, true)
	}
}

// RecordContention records how many publishers are waiting to commit a NOTIFY, and opens the gate
// if contention persists.
func (p *Pace) RecordContention(now time.Time, publishers int) {
	p.contention.add(publishers >= contendedPublishers)
	if p.contention == conclusive && !p.Open {
		p.startWindow(now, true)
	}
}

// RecordServed records how many notifications one fetch has served, and opens the gate if most
// fetches serve several. The worker then never sleeps, so notifications only cost CPU time. With
// many workers, that cost can keep the publishers below the rate that would open the gate.
func (p *Pace) RecordServed(now time.Time, notifications int) {
	p.lag.add(notifications > 1)
	if p.lag == conclusive && !p.Open {
		p.startWindow(now, true)
	}
}

// Contended reports whether recent samples have shown contention.
func (p *Pace) Contended() bool { return p.contention > 0 }

// RecordFetch records the duration of a fetch, the number of new events that it found, and the size
// of its payloads. It closes the gate if the event rate has dropped, and schedules the next poll.
func (p *Pace) RecordFetch(now time.Time, took time.Duration, events, bytes int) {
	if p.Open {
		p.count += events
		if now.Sub(p.windowStart) > p.Fleet.Stretch(p.limits.KeepWithin) {
			// Until all groups have opened the gate, notifications can still hold the rate down.
			heldDown := p.count > 0 && (p.contention > 0 || p.lag > 0)
			p.startWindow(now, p.count >= p.limits.KeepAt || heldDown)
		}
	}
	switch {
	case p.Open:
		rest := p.Fleet.Stretch(p.congestion.nextInterval(took, bytes, p.limits.MinInterval))
		p.interval = max(0, rest-p.congestion.travel(p.limits.MinInterval))
	case now.Before(p.relayUntil):
		p.interval = p.Fleet.Stretch(relayedPollInterval)
	case events > 0:
		p.interval = p.limits.MinInterval
	default:
		p.interval = min(max(p.limits.MinInterval, 2*p.interval), p.limits.MaxInterval)
	}
	p.pollAt = now.Add(p.interval)
}

// PollSoon resets the active poll to its shortest interval. Call it when the gate's state changes.
func (p *Pace) PollSoon(now time.Time) {
	p.interval = p.limits.MinInterval
	if soon := now.Add(p.interval); soon.Before(p.pollAt) {
		p.pollAt = soon
	}
}

// startWindow sets Open and begins a new measurement window.
func (p *Pace) startWindow(now time.Time, open bool) {
	p.Open = open
	p.windowStart = now
	p.count = 0
}
