package dispatch

import (
	"sync"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/eventdata"
)

// These limits bound the cost of [doubleEncodingWarner]. A publisher could use a new type for every
// event, or send strings that only look like JSON.
const (
	maxCheckedTypes  = 100
	maxChecksPerType = 100
)

// doubleEncodingWarner warns, once per event type, about data that was encoded as JSON twice. That
// happens when a publisher passes JSON text to a driver that encodes its arguments itself.
type doubleEncodingWarner struct {
	mu     sync.Mutex
	checks map[string]int // number of checks so far, by event type
}

func (w *doubleEncodingWarner) check(e *event.Event, log *zerolog.Logger) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := w.checks[e.Type]; n == maxChecksPerType || (n == 0 && len(w.checks) == maxCheckedTypes) {
		return
	}
	if w.checks == nil {
		w.checks = make(map[string]int)
	}
	w.checks[e.Type]++
	if eventdata.EncodedTwice(e.Data) {
		w.checks[e.Type] = maxChecksPerType // never check this type again
		withEventFields(log.Warn(), e).Msg("data_encoded_twice: subscribers get a string; publish the object instead of its JSON text")
	}
}
