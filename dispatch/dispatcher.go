package dispatch

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch/internal/retry"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/nodelay"
)

const (
	// DefaultMaxAttempts is the number of failed attempts after which an event becomes a dead
	// letter. It matches the convention that a row with retry_count ≥ 10 is a dead letter.
	DefaultMaxAttempts = 10
	// DefaultTimeout is how long a handler may take.
	DefaultTimeout = 30 * time.Second
)

// Config configures a [Dispatcher]. The zero value is valid and selects the defaults.
type Config struct {
	// Retry decides when a failed event is tried again. Defaults to [DefaultRetry].
	Retry RetryPolicy
	// MaxAttempts is the number of failed attempts after which an event becomes a dead letter.
	// Attempts are counted per subscriber. Defaults to [DefaultMaxAttempts].
	MaxAttempts int
	// Timeout is how long one handler call may take before its context is cancelled. [WithTimeout]
	// overrides it for one subscription. Defaults to [DefaultTimeout].
	Timeout time.Duration
	// Called is invoked after each handler call, on the goroutine that delivers the event.
	// Optional.
	Called func(Call)
	// Failed is invoked for each failed attempt when it is logged. It is not invoked for failures
	// that never count, such as [RetryAfter]. Optional.
	Failed func(Failure)
	// HandledElsewhere reports whether another group handles events of this type that were received
	// from other services. If so, they do not become dead letters in this group. Optional.
	HandledElsewhere func(eventType string) bool
	// Log receives a line for each failed attempt, dead letter, panic and overdue handler. The
	// errors in those lines can quote payloads. The zero value logs nothing.
	Log zerolog.Logger
	// Group is the name of the subscribers' group. If it is set, the log names a subscriber as
	// "group/name". Optional.
	Group string
}

// Dispatcher delivers events to subscribers. Call [Dispatcher.Subscribe] and [Dispatcher.Use]
// first, because the first delivery or lookup, such as [Dispatcher.Subscribers], freezes the
// registration. [Dispatcher.Deliver] is safe for concurrent use.
type Dispatcher struct {
	registry
	cfg            Config
	scheduler      retry.Scheduler
	calls          sync.Pool // reusable *call values
	batchWarnings  sync.Map  // see [subscription.warnOfBatches]
	doubleEncoding doubleEncodingWarner
}

// New returns a dispatcher without subscribers. If cfg is invalid, the error lists every problem.
func New(cfg Config) (*Dispatcher, error) {
	var errs []error
	if cfg.MaxAttempts < 0 {
		errs = append(errs, fmt.Errorf("negative MaxAttempts: %d", cfg.MaxAttempts))
	}
	if cfg.Timeout < 0 {
		errs = append(errs, fmt.Errorf("negative Timeout: %s", cfg.Timeout))
	}
	if p, ok := cfg.Retry.(retry.BackOff); ok && p.New == nil {
		errs = append(errs, errors.New("no function given to BackOff in Retry"))
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("dispatch config: %w", errors.Join(errs...))
	}

	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	d := &Dispatcher{cfg: cfg}
	d.retries = make(map[string]retry.Options)
	d.ignoresRates = cfg.Retry == nodelay.Policy{}
	d.scheduler = retry.Scheduler{
		Defaults: retry.Options{
			Policy:      cmp.Or(cfg.Retry, DefaultRetry()),
			MaxAttempts: cmp.Or(cfg.MaxAttempts, DefaultMaxAttempts),
		},
		Impatient:  cfg.Retry == nodelay.Policy{},
		CallPolicy: d.policyDelay,
	}
	return d, nil
}

// logName returns the name under which operators and their commands know a subscriber.
func (d *Dispatcher) logName(subscriber string) string { return groups.Stored(d.cfg.Group, subscriber) }
