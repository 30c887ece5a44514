package message

import (
	"context"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

const (
	// MaxBatch is the number of messages at which a [Batch] is full.
	MaxBatch = 500
	// maxBatchBytes is the total size of the bodies at which a [Batch] is full.
	maxBatchBytes = 8 << 20
	// minBackoff and maxBackoff bound the delay between attempts to read or to store.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 2 * time.Second
	// confirmTimeout limits [Reader.Confirm]. That call ignores the cancellation of the source,
	// because stored events must be acknowledged even during a shutdown.
	confirmTimeout = 5 * time.Second
	// readerStopTimeout is how long a stopping source waits for a reader that ignores its context.
	readerStopTimeout = time.Second
	// IdleWait is how long [Reader.Next] waits for messages.
	IdleWait = 2 * time.Second
)

// Reader is the broker-specific part of a [Source]. Its methods are never called concurrently.
type Reader interface {
	// Connect prepares the reader for [Reader.Next]. It is called first, and again after every
	// error. Unconfirmed messages must then be redelivered before any newer ones.
	Connect(ctx context.Context) error
	// Next waits for messages and adds those that are available to b, without waiting for b to
	// fill. If none arrive, it returns nil after about [IdleWait], which shows that the broker is
	// reachable. If Next returns an error, b is discarded.
	Next(ctx context.Context, b *Batch) error
	// Confirm acknowledges the messages of the last Next, so that they are not redelivered.
	Confirm(ctx context.Context) error
	// Close releases the reader's connections.
	Close()
}

// Batch collects the messages of one call of [Reader.Next], and parses them into events.
type Batch struct {
	events  []*cloudevent.Event
	size    int
	headers cloudevent.Headers
	log     zerolog.Logger
}

// AddMessage parses m and adds it to the batch. If m is not a valid CloudEvent, AddMessage logs its
// position, adds it wrapped by [cloudevent.Message.Refused], and returns the reason. The reader
// should continue, so that m does not block the messages behind it.
func (b *Batch) AddMessage(m *cloudevent.Message) error {
	b.size += len(m.Body)
	e, err := b.headers.ParseMessage(m)
	if err != nil {
		e = m.Refused(err)
		b.log.Error().Str("message_at", m.Place).Str("error", strings.ReplaceAll(err.Error(), "\n", "; ")).
			Str("kept_as", e.Type).Msg("message_skipped")
	}
	b.events = append(b.events, e)
	return err
}

// Len returns the number of messages added, including invalid ones.
func (b *Batch) Len() int { return len(b.events) }

// Full reports whether the reader should stop adding messages.
func (b *Batch) Full() bool { return b.Len() >= MaxBatch || b.size >= maxBatchBytes }

// Source is a [sink.Source] that gets its messages from a [Reader].
type Source struct {
	reader  Reader
	name    string
	headers cloudevent.Headers
	log     zerolog.Logger
}

// NewSource returns a source that reads from r. prefix is the prefix of the CloudEvents headers, as
// in [NewForm].
func NewSource(a *sink.Address, prefix string, r Reader) *Source {
	name := strings.TrimSuffix(a.String(), "/")
	return &Source{
		reader:  r,
		name:    name,
		headers: cloudevent.NewHeaders(prefix),
		log:     a.Log.With().Str("source", name).Logger(),
	}
}

// String returns the address without credentials and options.
func (s *Source) String() string { return s.name }

// Run receives events until ctx is canceled. If store fails, Run retries the same batch with
// backoff, so that no later event can overtake it. A message that is not a valid CloudEvent is
// passed to store too, as an event of the type "outbox.refused": see [cloudevent.Message.Refused].
func (s *Source) Run(ctx context.Context, store func(ctx context.Context, events []*cloudevent.Event) error) error {
	// pendingRead delivers the result of a read that was still running when ctx ended.
	var pendingRead chan error
	defer func() { s.close(pendingRead) }()

	broker := retrier{log: s.log, failureLog: "broker_away", recoveryLog: "broker_back"}
	database := retrier{log: s.log, failureLog: "store_failed", recoveryLog: "store_works"}
	connected := false
	for {
		var b Batch
		read := func() (err error) {
			if !connected {
				err = s.reader.Connect(ctx)
			}
			if err == nil {
				b = Batch{headers: s.headers, log: s.log}
				err = s.reader.Next(ctx, &b)
			}
			connected = err == nil
			return err
		}
		readUntilStopped := func() error {
			result := make(chan error, 1)
			go func() { result <- read() }()
			select {
			case err := <-result:
				return err
			case <-ctx.Done():
				pendingRead = result
				return ctx.Err()
			}
		}

		if ok := broker.retry(ctx, readUntilStopped); !ok {
			return nil
		}
		if b.Len() == 0 {
			continue
		}
		stored := database.retry(ctx, func() error { return store(ctx, b.events) })
		if !stored {
			return nil
		}
		if err := s.confirm(ctx); err != nil {
			connected = false
			broker.recordFailure(err)
			_ = pause.For(ctx, minBackoff)
		}
	}
}

// close closes the reader once its pending read, if any, has returned. After readerStopTimeout it
// leaves that to a background goroutine.
func (s *Source) close(pendingRead <-chan error) {
	if pendingRead != nil {
		select {
		case <-pendingRead:
		case <-time.After(readerStopTimeout):
			go func() {
				<-pendingRead
				s.reader.Close()
			}()
			return
		}
	}
	s.reader.Close()
}

func (s *Source) confirm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), confirmTimeout)
	defer cancel()
	return s.reader.Confirm(ctx)
}

// changedCauseInterval limits the log lines of an outage whose error keeps changing.
const changedCauseInterval = 10 * time.Second

// retrier retries an operation with exponential backoff. It logs the first failure, a change of its
// cause, and the recovery.
type retrier struct {
	log                     zerolog.Logger
	failureLog, recoveryLog string
	failing                 bool
	cause                   string // the error that was logged last
	loggedAt                time.Time
}

func (r *retrier) recordFailure(err error) {
	changed := err.Error() != r.cause && time.Since(r.loggedAt) >= changedCauseInterval
	if !r.failing || changed {
		r.failing = true
		r.cause = err.Error()
		r.loggedAt = time.Now()
		r.log.Warn().Err(err).Msg(r.failureLog)
	}
}

// retry calls do until it succeeds. It returns false if ctx ends first.
func (r *retrier) retry(ctx context.Context, do func() error) bool {
	for backoff := minBackoff; ctx.Err() == nil; backoff = min(2*backoff, maxBackoff) {
		err := do()
		if err == nil {
			if r.failing {
				r.failing = false
				r.log.Info().Msg(r.recoveryLog)
			}
			return true
		}
		if ctx.Err() == nil {
			r.recordFailure(err)
			_ = pause.For(ctx, backoff)
		}
	}
	return false
}
