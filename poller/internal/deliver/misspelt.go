package deliver

import (
	"sync"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/poller/internal/queue"
)

// misspelt warns of payloads that were probably meant as envelopes, once for each event type.
// Publishers that use SQL learn of the mistake nowhere else.
type misspelt struct {
	mu    sync.Mutex
	types map[string]struct{} // that it has warned of
}

// misspeltTypes limits the warnings: a publisher may make up an event type for each event.
const misspeltTypes = 100

// look looks at a payload that is not an envelope.
func (m *misspelt) look(r *queue.Row, log zerolog.Logger) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, warned := m.types[r.EventType]; warned || len(m.types) == misspeltTypes {
		return
	}
	problem := event.Misspelt(r.Payload)
	if problem == "" {
		return
	}
	if m.types == nil {
		m.types = make(map[string]struct{})
	}
	m.types[r.EventType] = struct{}{}
	log.Warn().Int64("event_id", r.ID).Str("event_type", r.EventType).Str("problem", problem).
		Msg("envelope_misspelt: the payload is delivered whole")
}
