package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// TxSharer begins the transactions that several events share. Package outbox implements it for
// TypedTxBatch.
type TxSharer interface {
	Admission
	// ShareTx records the deliveries of events in a new transaction, calls work, and commits. It
	// wraps [errors.ErrUnsupported] if events must not share a transaction.
	ShareTx(ctx context.Context, events []*event.Event, work func(context.Context) error) error
}

// WithSharedTx lets the events of a [Transactional] subscription share transactions with each
// other, and with those of the subscriber's other subscriptions that have the same sharer.
func WithSharedTx(sharer TxSharer) SubscribeOption {
	return func(s *subscription) { s.sharer = sharer }
}

// SharedTx delivers events of one subscriber in shared transactions. Such a transaction either
// commits or counts for nothing.
type SharedTx struct {
	d      *Dispatcher
	first  *subscription // the first of the subscriptions that share
	sizer  txSizer
	logged sync.Map // the reasons for which sharing_off has been logged
	split  atomic.Bool
}

var (
	errSharedTimeout = fmt.Errorf("a shared transaction took %s: its handlers are slow, or wait for locks", sharedTimeout)
	errKeepsFailing  = fmt.Errorf("%d shared transactions in a row have failed: see batch_split", maxFailuresInARow)
	errNotShared     = errors.New("the shared transaction did not run to its end")
)

// SharedTx returns the [SharedTx] for a subscriber's events of one type, or nil if each of them
// needs its own call of [Dispatcher.Deliver].
func (r *registry) SharedTx(subscriber int, eventType string) *SharedTx {
	return r.subscription(subscriber, eventType).shared
}

// Limit returns the most events that the next transaction may have.
func (s *SharedTx) Limit() int { return s.sizer.limit(time.Now()) }

// Deliver calls the handlers of events in turn, in one transaction. If that commits, it returns the
// outcomes. Otherwise it returns nil, and the caller must pass each event to [Dispatcher.Deliver].
//
// Deliver never abandons a running handler. But at the transaction's timeout, it calls stalled with
// the only event that can still be running, so that the others need not wait.
func (s *SharedTx) Deliver(ctx context.Context, events []*event.Event, stalled func(running *event.Event)) []Outcome {
	c := &sharedCall{SharedTx: s}
	c.events = slices.DeleteFunc(slices.Clone(events), func(e *event.Event) bool { return s.subscriptionOf(e).skips(e) })
	if len(c.events) == 0 {
		return nil
	}
	committed := c.run(ctx, stalled)
	if !committed {
		return nil
	}

	outcomes := make([]Outcome, len(events))
	for i, e := range events {
		sub := s.subscriptionOf(e)
		if sub.skips(e) {
			outcomes[i] = s.d.skip(sub, e)
			continue
		}
		outcomes[i] = s.d.finishAttempt(sub, e, result{verdict: ResultDelivered}, c.took[0])
		c.took = c.took[1:]
	}
	return outcomes
}

func (s *SharedTx) subscriptionOf(e *event.Event) *subscription {
	return s.d.subscription(s.first.index, e.Type)
}

// recordFailure makes the next transactions smaller, or suspends them.
func (s *SharedTx) recordFailure(events int, err error) {
	inARow := s.sizer.failed(events)
	if errors.Is(err, errSharedTimeout) || errors.Is(err, errors.ErrUnsupported) {
		s.suspend(err)
		return
	}
	if inARow >= maxFailuresInARow {
		s.suspend(errKeepsFailing)
	}
	level := zerolog.InfoLevel
	repeated := s.split.Swap(true)
	if repeated {
		level = zerolog.DebugLevel
	}
	s.d.cfg.Log.WithLevel(level).Str("subscriber", s.d.logName(s.first.name)).Int("events", events).
		Str("error", sanitise.Error(err.Error())).Msg("batch_split: a shared transaction has failed, so its events run alone")
}

func (s *SharedTx) suspend(reason error) {
	s.sizer.suspend(time.Now())
	s.logOff(reason)
}

func (s *SharedTx) logOff(reason error) {
	_, logged := s.logged.LoadOrStore(reason.Error(), true)
	if !logged {
		s.d.cfg.Log.Warn().Str("subscriber", s.d.logName(s.first.name)).Str("reason", sanitise.Error(reason.Error())).
			Msg("sharing_off: each event gets its own transaction")
	}
}
