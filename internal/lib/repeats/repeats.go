// Package repeats suppresses repeated log messages.
package repeats

import (
	"sync"
	"time"
)

const (
	// window is how long a message is suppressed after it was logged.
	window = time.Minute
	// maxEntries limits the memory use, because messages that name an event are all different.
	maxEntries = 100
)

// Log remembers recently logged messages. The zero value is ready, and safe for concurrent use.
type Log struct {
	mu       sync.Mutex
	loggedAt map[string]time.Time
}

// Lately reports whether text was logged within the last minute. If not, it records text as logged
// at now, and the caller should log it.
func (l *Log) Lately(text string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at, found := l.loggedAt[text]; found && now.Sub(at) < window {
		return true
	}
	if l.loggedAt == nil || len(l.loggedAt) >= maxEntries {
		l.loggedAt = make(map[string]time.Time)
	}
	l.loggedAt[text] = now
	return false
}
