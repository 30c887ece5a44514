package deliver

import (
	"sync"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

// envelopeWarner warns about payloads that look like misspelt envelopes, once per event type. A
// publisher that inserts events with plain SQL has no other way to learn of the mistake.
type envelopeWarner struct {
	mu    sync.Mutex
	types map[string]struct{} // event types that were already reported
}

// maxWarnedTypes limits the warnings, because a publisher could use a new type for every event.
const maxWarnedTypes = 100

// check logs a warning if r's payload, which is not a valid envelope, resembles one.
func (w *envelopeWarner) check(r *queue.Row, log zerolog.Logger) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, warned := w.types[r.EventType]; warned || len(w.types) == maxWarnedTypes {
		return
	}
	problem := event.Misspelt(r.Payload)
	if problem == "" {
		return
	}
	if w.types == nil {
		w.types = make(map[string]struct{})
	}
	w.types[r.EventType] = struct{}{}
	log.Warn().Int64("event_id", r.ID).Str("event_type", r.EventType).Str("problem", problem).
		Msg("envelope_misspelt: the payload is delivered whole")
}
