package readplan

import "time"

// fallback times the fallback poll, which finds events whose notifications were lost.
//
// It uses the slow interval while notifications arrive, so a listener that fails silently delays
// events by at most that long. It uses the fast interval while the listener is down, and after a
// poll has found an event for which no notification arrived.
type fallback struct {
	slow, fast time.Duration
	next       time.Time
	missed     int // polls that found events since the last wake-up that announced any
}

// interval returns the poll interval that currently applies.
func (f *fallback) interval(listening bool) time.Duration {
	if listening && f.missed == 0 {
		return f.slow
	}
	return f.fast
}

// restart starts a new interval. Any fetch counts as a poll.
func (f *fallback) restart(now time.Time, listening bool) {
	f.next = now.Add(f.interval(listening))
}

// nextAt returns the time of the next poll. It makes that time earlier if the listener has failed
// since the last fetch.
func (f *fallback) nextAt(listening bool, now time.Time) time.Time {
	if soon := now.Add(f.interval(listening)); soon.Before(f.next) {
		f.next = soon
	}
	return f.next
}

// recordFound records the number of events that a fetch found, and whether a wake-up had announced
// them. It reports whether the poll found them first.
func (f *fallback) recordFound(events int, byWake bool) (pollFirst bool) {
	if events == 0 {
		return false
	}
	if byWake {
		f.missed = 0
		return false
	}
	f.missed++
	return true
}
