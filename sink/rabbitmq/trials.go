package rabbitmq

import (
	"cmp"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// usualSize is the size of a body, in bytes, that needs no trial.
	usualSize = 64 << 10
	// shortestHold and longestHold bound the time in which a refused key is not tried again. A full
	// queue refuses a message, but all other queues get a copy at each attempt.
	shortestHold = time.Second
	longestHold  = time.Minute
	// mostRemembered bounds the kinds and the keys, which come from events.
	mostRemembered = 10_000
)

// outgoing is a message with its routing key.
type outgoing struct {
	amqp.Publishing
	key  string
	kind kind
}

// kind is the part of a routing key that permissions and bindings go by.
type kind struct{ aggregateType, eventType string }

// trials knows which messages are safe on the shared channel.
//
// RabbitMQ tells neither its max_message_size nor a user's topic permissions. It ends the channel
// of a message that breaks them, and with it all unconfirmed messages. So a message has a trial,
// alone on another channel, if it is the first of its kind or the largest so far.
type trials struct {
	mu       sync.Mutex
	kinds    map[kind]bool
	largest  int
	refusals map[string]refusal // by key
}

type refusal struct {
	err          error
	since, until time.Time
}

func (t *trials) passed(m *outgoing) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.kinds[m.kind] && len(m.Body) <= t.largest && t.refusals[m.key].err == nil
}

func (t *trials) pass(m *outgoing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.kinds == nil || len(t.kinds) >= mostRemembered {
		t.kinds = make(map[kind]bool)
	}
	t.kinds[m.kind] = true
	t.largest = max(t.largest, len(m.Body))
	delete(t.refusals, m.key)
}

// refuse holds a key back for as long as it has been refused, up to longest. It returns err.
func (t *trials) refuse(key string, longest time.Duration, err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusals == nil || len(t.refusals) >= mostRemembered {
		t.refusals = make(map[string]refusal)
	}
	now := time.Now()
	since := cmp.Or(t.refusals[key].since, now)
	t.refusals[key] = refusal{err, since, now.Add(min(max(now.Sub(since), shortestHold), longest))}
	return err
}

// held returns the refusal of a key that is held back, or nil.
func (t *trials) held(key string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.refusals[key]; time.Now().Before(r.until) {
		return r.err
	}
	return nil
}
