package outbox

import (
	"context"
	"sync"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// handledFor is how long a worker believes an answer about the types of other groups.
	handledFor = time.Second
	// handledTimeout bounds the wait for such an answer.
	handledTimeout = 5 * time.Second
	// maxHandledTypes bounds the answers in memory: senders can invent types.
	maxHandledTypes = 1000
)

// handledElsewhere returns a function that reports whether another group handles received events of
// a type. While the database does not answer, its last answer holds. Without one the result is
// false, so that the event is kept as a dead letter.
func (w *Worker) handledElsewhere() func(eventType string) bool {
	type answer struct {
		handled bool
		at      time.Time
	}
	var mu sync.Mutex
	answers := make(map[string]answer)
	return func(eventType string) bool {
		mu.Lock()
		defer mu.Unlock()
		last := answers[eventType]
		if time.Since(last.at) < handledFor {
			return last.handled
		}
		ctx, cancel := context.WithTimeout(context.Background(), handledTimeout)
		defer cancel()
		handled, err := eventsdb.New(pgsession.Statements(w.database.Load().pool)).HandledByAnotherGroup(ctx, eventsdb.HandledByAnotherGroupParams{
			GroupName: w.cfg.Group, EventType: eventType, ByPattern: eventType != event.RefusedType,
		})
		if err != nil {
			handled = last.handled
		}
		if len(answers) >= maxHandledTypes {
			clear(answers)
		}
		answers[eventType] = answer{handled, time.Now()}
		return handled
	}
}
