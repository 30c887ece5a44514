// Package repeats keeps a log from filling up with the same lines.
package repeats

import (
	"sync"
	"time"
)

const (
	// again is how long a log leaves out what it has had.
	again = time.Minute
	// most bounds what is remembered, since a text can name an event.
	most = 100
)

// Log remembers what a log has had. Its zero value is ready, and safe for concurrent use.
type Log struct {
	mu sync.Mutex
	at map[string]time.Time // by text
}

// Lately reports whether the log has had the text lately. If not, it has now.
func (l *Log) Lately(text string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at, had := l.at[text]; had && now.Sub(at) < again {
		return true
	}
	if l.at == nil || len(l.at) >= most {
		l.at = make(map[string]time.Time)
	}
	l.at[text] = now
	return false
}
