package rabbitmq

import (
	"cmp"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// assumedSafeSize is the body size in bytes up to which size alone does not require a trial.
	assumedSafeSize = 64 << 10
	// minKeyBackoff and maxKeyBackoff bound the delay before a rejected routing key is tried again.
	// Retries are costly: while a full queue rejects a message, every other bound queue gets a
	// duplicate at each attempt.
	minKeyBackoff = time.Second
	maxKeyBackoff = time.Minute
	// maxTrialEntries limits the maps of [trials], whose keys come from events. A full map is
	// reset.
	maxTrialEntries = 10_000
)

// outgoing is a message with its routing key.
type outgoing struct {
	amqp.Publishing
	key  string
	kind kind
}

// kind holds the parts of a routing key on which permissions and bindings usually depend.
type kind struct{ aggregateType, eventType string }

// trials tracks which messages are safe to publish on the shared channel.
//
// RabbitMQ reveals neither its max_message_size nor a user's topic permissions. If a message
// violates them, the broker closes the channel, which fails all its unconfirmed messages. So a
// risky message is published as a trial, alone on a separate channel. A message is risky if it is
// the first of its kind, the largest so far, or has a routing key that was rejected.
type trials struct {
	mu         sync.Mutex
	kinds      map[kind]bool        // the kinds that have passed a trial
	largest    int                  // the largest body size that is considered safe
	rejections map[string]rejection // keyed by routing key
}

// rejection is the backoff state of a routing key. since is the time of its first rejection, and
// until is the end of the current delay.
type rejection struct {
	err          error
	since, until time.Time
}

// isSafe reports whether m can be published without a trial.
func (t *trials) isSafe(m *outgoing) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.kinds[m.kind] && len(m.Body) <= t.largest && t.rejections[m.key].err == nil
}

func (t *trials) recordSuccess(m *outgoing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.kinds == nil || len(t.kinds) >= maxTrialEntries {
		t.kinds = make(map[kind]bool)
	}
	t.kinds[m.kind] = true
	t.largest = max(t.largest, len(m.Body))
	delete(t.rejections, m.key)
}

// recordRejection suspends a routing key, and returns err. The delay equals the time since the
// key's first rejection, so it grows exponentially up to maxBackoff.
func (t *trials) recordRejection(key string, maxBackoff time.Duration, err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rejections == nil || len(t.rejections) >= maxTrialEntries {
		t.rejections = make(map[string]rejection)
	}
	now := time.Now()
	since := cmp.Or(t.rejections[key].since, now)
	backoff := min(max(now.Sub(since), minKeyBackoff), maxBackoff)
	t.rejections[key] = rejection{err: err, since: since, until: now.Add(backoff)}
	return err
}

// backoffError returns the last error of a routing key while the key is suspended, and nil
// otherwise.
func (t *trials) backoffError(key string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rejections[key]; time.Now().Before(r.until) {
		return r.err
	}
	return nil
}
