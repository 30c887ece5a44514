package message

import (
	"context"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

const (
	// MaxBatch is how many messages [Source] hands over in one call.
	MaxBatch = 500
	// maxBytes ends a batch of large messages sooner.
	maxBytes = 8 << 20
	// firstPause and longestPause are the time between two attempts to connect, or to store.
	firstPause   = 100 * time.Millisecond
	longestPause = 2 * time.Second
	// confirmWithin bounds a confirmation. It has its own time, because a shutdown must not prevent
	// that of events which have been stored.
	confirmWithin = 5 * time.Second
	// silentFor is how long a source that stops waits for a reader that ignores its context.
	silentFor = time.Second
	// IdleWait is how long [Reader.Next] waits for messages.
	IdleWait = 2 * time.Second
)

// Reader reads the messages of a broker. It gets one call at a time.
type Reader interface {
	// Connect returns when the broker is there and [Reader.Next] can go on. It is called first, and
	// after every error. What was not confirmed comes again, before everything that is newer.
	Connect(ctx context.Context) error
	// Next waits for messages and adds them to the batch. It hands over what there is, and waits
	// for no more. If nothing comes it returns after [IdleWait] or so, and so shows that the broker
	// is there. With an error the batch counts for nothing.
	Next(ctx context.Context, b *Batch) error
	// Confirm makes the broker forget what the last Next has read.
	Confirm(ctx context.Context) error
	Close()
}

// Batch is what a [Reader] has read at once.
type Batch struct {
	events  []*cloudevent.Event
	n, size int
	headers cloudevent.Headers
	log     zerolog.Logger
	keep    bool // see [Source.RunKeeping]
}

// AddMessage reads a message. One that is no CloudEvent must not block the others: the log names
// its place, and AddMessage returns the reason.
func (b *Batch) AddMessage(m *cloudevent.Message) error {
	b.n++
	b.size += len(m.Body)
	e, err := b.headers.ParseMessage(m)
	if err == nil {
		b.events = append(b.events, e)
		return nil
	}
	line := b.log.Error().Str("message_at", m.Place).Str("error", strings.ReplaceAll(err.Error(), "\n", "; "))
	if b.keep {
		e = m.Refused(err)
		b.events = append(b.events, e)
		line.Str("kept_as", e.Type)
	} else {
		line.Str("hint", "Inbox.Consume keeps such messages as dead letters")
	}
	line.Msg("message_skipped")
	return err
}

// Add is [Batch.AddMessage] for a reader that cannot list the headers of a message. The extensions
// of other producers are lost.
func (b *Batch) Add(attribute func(name string) string, contentType string, body []byte, place func() string) error {
	m := b.headers.Message(attribute, contentType, body)
	if place != nil {
		m.Place = place()
	}
	return b.AddMessage(m)
}

// Len returns how many messages were read.
func (b *Batch) Len() int { return b.n }

// Full reports whether the batch should get no more.
func (b *Batch) Full() bool { return b.n >= MaxBatch || b.size >= maxBytes }

// Source is a [sink.Source] that gets its messages from a [Reader].
type Source struct {
	reader  Reader
	name    string
	headers cloudevent.Headers
	log     zerolog.Logger
}

// NewSource returns the source of an address. The headers of its messages begin with the prefix, as
// those of [NewForm].
func NewSource(a *sink.Address, prefix string, r Reader) *Source {
	name := strings.TrimSuffix(a.String(), "/")
	return &Source{reader: r, name: name, headers: cloudevent.NewHeaders(prefix), log: a.Log.With().Str("source", name).Logger()}
}

// String returns the address without credentials and options.
func (s *Source) String() string { return s.name }

// Run receives until ctx ends. It keeps the events that store has refused in hand, so that nothing
// later can come before them. A message that is no CloudEvent is logged and skipped.
func (s *Source) Run(ctx context.Context, store func(ctx context.Context, events []*cloudevent.Event) error) error {
	return s.run(ctx, store, false)
}

// RunKeeping is [Source.Run], but skips nothing. For a message that is no CloudEvent, store gets
// the event of [cloudevent.Message.Refused].
func (s *Source) RunKeeping(ctx context.Context, store func(ctx context.Context, events []*cloudevent.Event) error) error {
	return s.run(ctx, store, true)
}

func (s *Source) run(ctx context.Context, store func(ctx context.Context, events []*cloudevent.Event) error, keep bool) error {
	var reading chan error // the answer of a read that the end of ctx has left behind
	defer func() { s.close(reading) }()
	broker := outage{log: s.log, begins: "broker_away", ends: "broker_back"}
	database := outage{log: s.log, begins: "store_failed", ends: "store_works"}
	connected := false
	for {
		var b Batch
		read := func() (err error) {
			if !connected {
				err = s.reader.Connect(ctx)
			}
			if err == nil {
				b = Batch{headers: s.headers, log: s.log, keep: keep}
				err = s.reader.Next(ctx, &b)
			}
			connected = err == nil
			return err
		}
		readUntilStopped := func() error {
			answer := make(chan error, 1)
			go func() { answer <- read() }()
			select {
			case err := <-answer:
				return err
			case <-ctx.Done():
				reading = answer
				return ctx.Err()
			}
		}
		if !broker.try(ctx, readUntilStopped) {
			return nil
		}
		if len(b.events) > 0 && !database.try(ctx, func() error { return store(ctx, b.events) }) {
			return nil
		}
		if b.n == 0 {
			continue
		}
		if err := s.confirm(ctx); err != nil {
			connected = false
			broker.begin(err)
			wait(ctx, firstPause)
		}
	}
}

// close closes the reader after its last read. If the broker is silent, that goes on in the
// background.
func (s *Source) close(reading <-chan error) {
	if reading != nil {
		select {
		case <-reading:
		case <-time.After(silentFor):
			go func() {
				<-reading
				s.reader.Close()
			}()
			return
		}
	}
	s.reader.Close()
}

func (s *Source) confirm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), confirmWithin)
	defer cancel()
	return s.reader.Confirm(ctx)
}

// outage tells the log when something begins to fail, and when it works again.
type outage struct {
	log          zerolog.Logger
	begins, ends string
	on           bool
}

func (o *outage) begin(err error) {
	if !o.on {
		o.on = true
		o.log.Warn().Err(err).Msg(o.begins)
	}
}

// try repeats do until it succeeds. It returns false if ctx ends before.
func (o *outage) try(ctx context.Context, do func() error) bool {
	for pause := firstPause; ctx.Err() == nil; pause = min(2*pause, longestPause) {
		err := do()
		if err == nil {
			if o.on {
				o.on = false
				o.log.Info().Msg(o.ends)
			}
			return true
		}
		if ctx.Err() == nil {
			o.begin(err)
			wait(ctx, pause)
		}
	}
	return false
}

func wait(ctx context.Context, pause time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
}
