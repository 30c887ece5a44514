package pgsession

import "time"

// earlyLoginTries are the times after the first rejection at which a login is tried again. With
// loginInterval, that makes eight tries in five minutes.
var earlyLoginTries = []time.Duration{time.Second, 6 * time.Second, 26 * time.Second}

const (
	// loginInterval is the time between the later tries.
	loginInterval = time.Minute
	// steadyAfter is how long credentials must stay the same for a change to mean a rotation. A
	// hook that signs a token for each login returns another one at least every second.
	steadyAfter = 2 * time.Second
)

// loginSchedule decides when a login is tried after a rejection. It reads no clock.
type loginSchedule struct {
	rejectedAt time.Time // the first rejection
	nextTry    time.Time
	tried      string // the credentials of the last try

	offered      string // the credentials of the last call of admit
	offeredSince time.Time
	steady       bool // some credentials have lasted for steadyAfter since a change was last tried
}

func newLoginSchedule(rejectedAt time.Time) loginSchedule {
	return loginSchedule{rejectedAt: rejectedAt, nextTry: rejectedAt.Add(earlyLoginTries[0])}
}

// admit reports whether a login with credentials may be tried now, and if so, records the try.
func (s *loginSchedule) admit(credentials string, now time.Time) bool {
	if credentials != s.offered {
		s.offered = credentials
		s.offeredSince = now
	}
	s.steady = s.steady || now.Sub(s.offeredSince) >= steadyAfter
	switch {
	case s.steady && credentials != s.tried:
		s.steady = false
	case now.Before(s.nextTry):
		return false
	}
	s.tried = credentials
	s.nextTry = s.tryAfter(now)
	return true
}

func (s *loginSchedule) tryAfter(now time.Time) time.Time {
	for _, delay := range earlyLoginTries {
		if at := s.rejectedAt.Add(delay); at.After(now) {
			return at
		}
	}
	return now.Add(loginInterval)
}

// refund allows the next try at once, because the last one has ended without an answer.
func (s *loginSchedule) refund() { s.nextTry = time.Time{} }
