package schedule

import "time"

// Pace decides when to fetch new events, and whether to rely on notifications or on polling.
//
// NOTIFY gives the lowest latency and costs an idle worker nothing, but PostgreSQL serialises the
// commits that use it. Publishers therefore notify only while an advisory lock, the gate, is
// closed. Pace opens the gate when notifications arrive quickly or publishers are seen waiting for
// one another. The worker then polls actively, until the event rate drops again.
type Pace struct {
	// Open is true while the gate should be open, so that publishers do not notify.
	Open bool
	// Frequent is true while notifications arrive often enough to check for contention.
	Frequent bool

	limits     PaceLimits
	congestion congestion
	pollAt     time.Time     // the next active poll
	interval   time.Duration // the current interval between active polls
	fallback   fallback

	windowStart time.Time // start of the window in which the rate is measured
	count       int       // notifications in the window, or events while Open
	notifiedAt  time.Time // the latest notification
	contended   int       // samples with contention minus those without, at least 0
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
	// contendedSamples opens the gate once this many more samples show contention than do not.
	contendedSamples = 4
	// frequentWithin is the time between two notifications below which they count as frequent.
	frequentWithin = 50 * time.Millisecond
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
	if c.GateClosed {
		return at, ForFallbackPoll
	}
	if p.pollAt.Before(at) {
		at = p.pollAt
	}
	return at, ForActivePoll
}

// RecordNotifications records n notifications, and opens the gate if their rate is high enough.
func (p *Pace) RecordNotifications(now time.Time, n int) {
	if n == 0 || p.Open {
		return
	}
	p.Frequent = n > 1 || now.Sub(p.notifiedAt) < frequentWithin
	p.notifiedAt = now
	if now.Sub(p.windowStart) > p.limits.OpenWithin {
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
	if publishers < contendedPublishers {
		p.contended = max(0, p.contended-1)
		return
	}
	p.contended++
	if p.contended >= contendedSamples && !p.Open {
		p.startWindow(now, true)
	}
}

// RecordFetch records the duration of a fetch and the number of new events that it found. It closes
// the gate if the event rate has dropped, and schedules the next active poll.
func (p *Pace) RecordFetch(now time.Time, took time.Duration, events int) {
	if p.Open {
		p.count += events
		if now.Sub(p.windowStart) > p.limits.KeepWithin {
			p.startWindow(now, p.count >= p.limits.KeepAt)
		}
	}
	switch {
	case p.Open:
		p.interval = p.congestion.nextInterval(took, p.limits.MinInterval)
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
	p.contended = 0
}
