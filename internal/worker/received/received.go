// Package received finds out whether another group handles an event that came from another service,
// through package inbox. The dispatcher uses the answer to decide whether it may skip such an
// event.
package received

import (
	"context"
	"sync"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// handledCacheTTL is how long [HandledElsewhere] caches its answer for an event type.
	handledCacheTTL = time.Second
	// handledTimeout limits the query for one answer.
	handledTimeout = 5 * time.Second
	// maxHandledTypes limits the size of the cache, because senders can invent any number of types.
	maxHandledTypes = 1000
)

// HandledElsewhere returns a function that reports whether another group handles received events of
// a type. pool returns the pool of the worker's current run.
//
// If the query fails, the function returns the last cached answer. Without one it returns false, so
// that the event is kept as a dead letter.
func HandledElsewhere(group string, pool func() pgsession.Pool) func(eventType string) bool {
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
		if time.Since(last.at) < handledCacheTTL {
			return last.handled
		}

		ctx, cancel := context.WithTimeout(context.Background(), handledTimeout)
		defer cancel()
		queries := eventsdb.New(pgsession.Statements(pool()))
		handled, err := queries.HandledByAnotherGroup(ctx, eventsdb.HandledByAnotherGroupParams{
			GroupName: group,
			EventType: eventType,
			ByPattern: eventType != event.RefusedType,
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
