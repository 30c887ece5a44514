package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

const (
	// pullExpiry is how long one pull request stays open on the server.
	pullExpiry = 2 * time.Second
	// pinTTL is how long the active replica can be silent before the server switches to another.
	pinTTL = 3 * pullExpiry
	// consumerCheckInterval limits the requests of checkConsumer under load.
	consumerCheckInterval = 100 * time.Millisecond
	// priorityGroup contains all replicas of a service. The server sends to one of them at a time.
	priorityGroup = "replicas"
)

// reader implements [message.Reader] with a durable consumer.
//
// A consumer alone does not keep the order. The server redelivers an unacknowledged message only
// after a delay, and sends later messages first. So the reader fetches directly from the stream any
// message that the consumer has delivered to another replica, or that was lost on the way. It does
// so after connecting, and whenever the consumer's delivery count skips a number.
type reader struct {
	server *natsSink
	group  string
	log    zerolog.Logger
	logged repeats.Log

	stream   jetstream.Stream
	consumer jetstream.Consumer
	feed     jetstream.ConsumeContext
	stopFeed context.CancelFunc
	messages chan jetstream.Msg
	session  *session

	connectedAt time.Time
	createdAt   time.Time // identifies the consumer
	checkedAt   time.Time // when checkConsumer last asked the server

	// inSync is false if syncPosition must reload the positions below from the server.
	inSync bool
	// nextSeq is the stream sequence to read next.
	nextSeq uint64
	// firstUnconfirmed is the lowest stream sequence that may not have been stored yet.
	firstUnconfirmed uint64
	// deliveredSeq is the highest stream sequence that the consumer had delivered at the last sync.
	// Messages up to it are read directly from the stream.
	deliveredSeq uint64
	// deliveryCount is the highest consumer sequence that the reader knows of.
	deliveryCount uint64
	// unacked holds the messages of the last batch that Confirm must acknowledge.
	unacked []jetstream.Msg
}

func receive(a *sink.Address, userOpts []client.Option) (sink.Source, error) {
	server, err := connect(a, "receive from", userOpts)
	if err != nil {
		return nil, err
	}
	// Replace the characters that a consumer name must not contain.
	sanitize := func(r rune) rune {
		if r <= ' ' || strings.ContainsRune(`.*>/\`, r) {
			return '_'
		}
		return r
	}
	return message.NewSource(a, "ce-", &reader{server: server, group: strings.Map(sanitize, a.Group), log: a.Log}), nil
}

// Connect finds the stream, creates or updates the consumer, and starts to pull messages.
func (r *reader) Connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	r.stop()
	if _, err := r.server.findStream(ctx); err != nil {
		return err
	}
	r.session = r.server.session.Load()
	r.connectedAt = time.Now()
	return r.guard(ctx, func(ctx context.Context) error {
		if err := r.declareConsumer(ctx); err != nil {
			return err
		}
		r.createdAt = r.consumer.CachedInfo().Created
		// After the first pull, the reader would take its own messages for those of another
		// replica, and could not acknowledge them with their batch.
		if err := r.syncPosition(ctx); err != nil {
			return err
		}
		return r.startFeed()
	})
}

func (r *reader) declareConsumer(ctx context.Context) error {
	subject := r.server.filter
	names, err := streamNames(ctx, r.server.js, subject)
	if err != nil {
		return err
	}
	if len(names) != 1 {
		return fmt.Errorf("the streams %s all match the subject: narrow the subject in the address to one stream", strings.Join(names, ", "))
	}

	r.stream, err = r.server.js.Stream(ctx, names[0])
	if err != nil {
		return err
	}
	r.consumer, err = r.stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
		Durable:       r.group,
		FilterSubject: subject,
		AckPolicy:     r.ackPolicy(),
		// With a limit, the unacknowledged messages of a crashed reader would block the others.
		MaxAckPending:  -1,
		PriorityPolicy: jetstream.PriorityPolicyPinned,
		PriorityGroups: []string{priorityGroup},
		PinnedTTL:      pinTTL,
	})
	return err
}

// startFeed starts to pull messages into r.messages. A server before NATS 2.11 ignores the priority
// group, and sends messages to all replicas. That is slower, but still keeps the order: see
// [reader].
func (r *reader) startFeed() (err error) {
	opts := []jetstream.PullConsumeOpt{jetstream.PullMaxMessages(message.MaxBatch), jetstream.PullExpiry(pullExpiry)}
	if len(r.consumer.CachedInfo().Config.PriorityGroups) > 0 {
		opts = append(opts, jetstream.PullPriorityGroup(priorityGroup))
	}
	messages := make(chan jetstream.Msg, 2*message.MaxBatch)
	feedCtx, stop := context.WithCancel(r.session.ctx)
	r.messages = messages
	r.stopFeed = stop
	r.feed, err = r.consumer.Consume(func(m jetstream.Msg) {
		select {
		case messages <- m:
		case <-feedCtx.Done():
		}
	}, opts...)
	return err
}

// Next first reads the messages that were delivered but not acknowledged, and then new ones.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	return r.guard(ctx, func(ctx context.Context) error { return r.read(ctx, b) })
}

// guard runs step, and aborts it if the server has denied any subject since the reader connected.
// The server does not reply to a denied request, so the reader would otherwise wait without an
// error.
func (r *reader) guard(ctx context.Context, step func(context.Context) error) error {
	err := r.server.denials.guardSince(ctx, r.connectedAt, anySubject, step)
	err = cmp.Or(r.server.checkReplyPermission(), err)
	if err != nil {
		return fmt.Errorf("%s: %w", r.server.errPrefix, err)
	}
	return nil
}

func (r *reader) read(ctx context.Context, b *message.Batch) error {
	r.firstUnconfirmed = r.nextSeq
	r.unacked = nil
	idle := time.NewTimer(message.IdleWait)
	defer idle.Stop()
	for !b.Full() {
		if !r.inSync {
			if err := r.syncPosition(ctx); err != nil {
				return err
			}
		}
		if r.nextSeq <= r.deliveredSeq {
			return r.readStream(ctx, b)
		}

		// Block for a message only while the batch is empty.
		var m jetstream.Msg
		select {
		case m = <-r.messages:
		default:
			if b.Len() > 0 {
				return nil
			}
			select {
			case m = <-r.messages:
			case <-idle.C:
				return r.checkConsumer(ctx)
			case <-ctx.Done():
				return ctx.Err()
			case <-r.session.ctx.Done():
				return r.server.connectionError()
			case <-r.feed.Closed():
				return fmt.Errorf("the consumer %s was deleted", r.group)
			}
		}

		metadata, err := m.Metadata()
		if err != nil {
			return err
		}
		seq := metadata.Sequence.Stream
		delivery := metadata.Sequence.Consumer
		missedDelivery := delivery > r.deliveryCount+1
		countWentBack := seq >= r.nextSeq && delivery <= r.deliveryCount
		if missedDelivery || countWentBack {
			r.inSync = false
			if b.Len() > 0 {
				return nil
			}
			continue
		}

		r.deliveryCount = max(r.deliveryCount, delivery)
		if seq >= r.nextSeq {
			r.advance(seq)
			r.unacked = append(r.unacked, m)
			r.add(b, seq, m.Subject(), m.Headers(), m.Data())
		} else if seq < r.firstUnconfirmed { // a redelivery of a message that is already stored
			if err := r.checkConsumer(ctx); err != nil {
				return err
			}
			_ = m.Ack()
		}
	}
	return nil
}

// checkConsumer returns an error if the consumer was deleted or replaced. The server reports that
// only to an open pull request. A stream that was created again reuses sequence numbers, so an
// acknowledgement by the reader's old position would skip new messages.
func (r *reader) checkConsumer(ctx context.Context) error {
	if time.Since(r.checkedAt) < consumerCheckInterval {
		return nil
	}
	r.checkedAt = time.Now()
	ctx, cancel := context.WithTimeout(ctx, responseTimeout/2)
	defer cancel()
	info, err := r.consumer.Info(ctx)
	if err == nil && !info.Created.Equal(r.createdAt) {
		return fmt.Errorf("the consumer %s was deleted and created again", r.group)
	}
	return sink.Broken(err)
}

// syncPosition loads the consumer's acknowledged and delivered positions from the server.
func (r *reader) syncPosition(ctx context.Context) error {
	info, err := r.consumer.Info(ctx)
	if err != nil {
		return err
	}
	r.nextSeq = info.AckFloor.Stream + 1
	r.deliveredSeq = info.Delivered.Stream
	r.deliveryCount = info.Delivered.Consumer
	r.inSync = true
	r.firstUnconfirmed = r.nextSeq
	return nil
}

// readStream reads directly from the stream, up to deliveredSeq. Such messages cannot be
// acknowledged now. That happens when the server redelivers them, or when the acknowledgement of a
// newer message covers them.
func (r *reader) readStream(ctx context.Context, b *message.Batch) error {
	for r.nextSeq <= r.deliveredSeq && !b.Full() {
		m, err := r.stream.GetMsg(ctx, r.nextSeq, jetstream.WithGetMsgSubject(r.server.filter))
		if errors.Is(err, jetstream.ErrMsgNotFound) || err == nil && m.Sequence > r.deliveredSeq {
			r.nextSeq = r.deliveredSeq + 1
			return nil
		}
		if err != nil {
			return err
		}
		r.advance(m.Sequence)
		r.add(b, m.Sequence, m.Subject, m.Header, m.Data)
	}
	return nil
}

// advance moves the reader past seq, and logs an error if the stream has dropped unread messages
// before it. A gap proves nothing if the stream has other subjects, or deletes the messages that
// another replica acknowledges.
func (r *reader) advance(seq uint64) {
	from := r.nextSeq
	r.nextSeq = seq + 1
	if seq == from || from == 1 { // a new consumer has missed nothing
		return
	}
	config := r.stream.CachedInfo().Config
	readsAll := len(config.Subjects) == 1 && len(config.Sources) == 0 && covers(r.server.filter, config.Subjects[0])
	if readsAll && config.Retention == jetstream.LimitsPolicy && !r.logged.Lately(config.Name, time.Now()) {
		r.log.Error().Str("stream", config.Name).Uint64("about", seq-from).
			Msg("entries_missed: the stream dropped messages before they were read; raise its limits, and let the sender send them again")
	}
}

// deliveryHeaders are added by the server, and differ between a consumer and a direct read. They
// are dropped, so that a redelivered message is identical to the original.
var deliveryHeaders = []string{"Nats-Pin-Id", "Nats-Stream", "Nats-Subject", "Nats-Sequence", "Nats-Time-Stamp"}

func (r *reader) add(b *message.Batch, seq uint64, subject string, header map[string][]string, body []byte) {
	m := &cloudevent.Message{
		Place:      fmt.Sprintf("message %d of the stream %s", seq, r.stream.CachedInfo().Config.Name),
		Headers:    make([]cloudevent.Header, 0, len(header)),
		Properties: []cloudevent.Header{{Name: "subject", Value: subject}},
		Body:       body,
		// Unlike other producers, Outbox's own sink does not percent-encode attributes.
		Encoded: header["ce-outboxid"] == nil || header["eventType"] == nil,
	}
	for name, values := range header {
		if slices.Contains(deliveryHeaders, name) {
			continue
		}
		for _, value := range values {
			m.Headers = append(m.Headers, cloudevent.Header{Name: name, Value: value})
		}
	}
	_ = b.AddMessage(m)
}

// ackPolicy selects cumulative acknowledgements, except for a work-queue stream, which requires
// explicit ones.
func (r *reader) ackPolicy() jetstream.AckPolicy {
	if r.stream.CachedInfo().Config.Retention == jetstream.WorkQueuePolicy {
		return jetstream.AckExplicitPolicy
	}
	return jetstream.AckAllPolicy
}

// Confirm acknowledges the last message, and all before it.
func (r *reader) Confirm(ctx context.Context) error {
	last := len(r.unacked) - 1
	if last < 0 {
		return nil
	}
	if err := r.guard(ctx, r.checkConsumer); err != nil {
		return err
	}
	if r.ackPolicy() == jetstream.AckExplicitPolicy {
		for _, m := range r.unacked[:last] {
			_ = m.Ack() // a lost connection also fails the DoubleAck below
		}
	}
	return r.guard(ctx, r.unacked[last].DoubleAck)
}

func (r *reader) stop() {
	if r.stopFeed != nil {
		r.stopFeed()
		r.stopFeed = nil
	}
	if r.feed != nil {
		r.feed.Stop()
		r.feed = nil
	}
}

func (r *reader) Close() {
	r.stop()
	r.server.Close()
}
