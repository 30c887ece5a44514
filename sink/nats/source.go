package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

const (
	// pullFor is how long the server may answer one request for messages.
	pullFor = 2 * time.Second
	// pinnedFor is how long a replica can be silent until the server gives the messages to another.
	pinnedFor = 3 * pullFor
	replicas  = "replicas" // the group that shares a consumer
)

// reader reads a stream through a durable consumer.
//
// A server with a message that was not acknowledged sends it again after a while, but later ones
// before it. So the reader reads from the stream itself what the consumer has already sent to
// somebody else, or in vain. It does so at the beginning, and when the consumer's count of
// deliveries shows a gap.
type reader struct {
	server *Sink
	group  string

	stream   jetstream.Stream
	consumer jetstream.Consumer
	feed     jetstream.ConsumeContext
	stopFeed context.CancelFunc
	messages chan jetstream.Msg
	session  *session

	connectedAt time.Time

	inStep    bool
	next      uint64          // the message of the stream to read next
	confirmed uint64          // the first message of the stream that can still be unconfirmed
	sent      uint64          // up to here the consumer has sent messages, so that they are read from the stream
	delivery  uint64          // how many deliveries the consumer has made, as far as the reader knows
	unacked   []jetstream.Msg // of the last batch
}

func receive(a *sink.Address, own []client.Option) (sink.Source, error) {
	server, err := connect(a, "receive from", own)
	if err != nil {
		return nil, err
	}
	valid := func(r rune) rune { // for a consumer's name
		if r <= ' ' || strings.ContainsRune(`.*>/\`, r) {
			return '_'
		}
		return r
	}
	return message.NewSource(a, "ce-", &reader{server: server, group: strings.Map(valid, a.Group)}), nil
}

// Connect finds the stream, and creates the consumer if it is not there.
func (r *reader) Connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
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
		return r.startFeed()
	})
}

func (r *reader) declareConsumer(ctx context.Context) (err error) {
	subject := r.server.filter
	var names []string
	list := r.server.js.StreamNames(ctx, jetstream.WithStreamListSubject(subject))
	for name := range list.Name() {
		names = append(names, name)
	}
	if err := list.Err(); err != nil {
		return err
	}
	if len(names) != 1 {
		return fmt.Errorf("the streams %s have such subjects: choose those of one in the address", strings.Join(names, ", "))
	}
	r.stream, err = r.server.js.Stream(ctx, names[0])
	if err != nil {
		return err
	}
	r.consumer, err = r.stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: r.group, FilterSubject: subject, AckPolicy: r.ackPolicy(), MaxAckPending: -1, // else those of a reader that is gone hold up the others
		PriorityPolicy: jetstream.PriorityPolicyPinned, PriorityGroups: []string{replicas}, PinnedTTL: pinnedFor,
	})
	return err
}

// startFeed begins to pull messages. A server before NATS 2.11 ignores the priority group, and
// sends messages to all replicas. That is slower, and keeps the order too: see [reader].
func (r *reader) startFeed() (err error) {
	opts := []jetstream.PullConsumeOpt{jetstream.PullMaxMessages(message.MaxBatch), jetstream.PullExpiry(pullFor)}
	if len(r.consumer.CachedInfo().Config.PriorityGroups) > 0 {
		opts = append(opts, jetstream.PullPriorityGroup(replicas))
	}
	messages := make(chan jetstream.Msg, 2*message.MaxBatch)
	feeding, stop := context.WithCancel(r.session.ctx)
	r.messages = messages
	r.stopFeed = stop
	r.inStep = false
	r.feed, err = r.consumer.Consume(func(m jetstream.Msg) {
		select {
		case messages <- m:
		case <-feeding.Done():
		}
	}, opts...)
	return err
}

// Next reads what the consumer has sent before, and then what it sends.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	return r.guard(ctx, func(ctx context.Context) error { return r.read(ctx, b) })
}

// guard ends a step if the server has forbidden any subject since the reader connected, and names
// that subject. The server does not answer such a request, so the reader would wait in silence.
func (r *reader) guard(ctx context.Context, step func(context.Context) error) error {
	err := r.server.denials.guardSince(ctx, r.connectedAt, anySubject, step)
	if err != nil {
		return fmt.Errorf("%s: %w", r.server.task, err)
	}
	return nil
}

func (r *reader) read(ctx context.Context, b *message.Batch) error {
	r.confirmed = r.next
	r.unacked = nil
	idle := time.NewTimer(message.IdleWait)
	defer idle.Stop()
	for !b.Full() {
		if !r.inStep {
			if err := r.findPlace(ctx); err != nil {
				return err
			}
		}
		if r.next <= r.sent {
			return r.readStream(ctx, b)
		}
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
				return nil
			case <-ctx.Done():
				return ctx.Err()
			case <-r.session.ctx.Done():
				return r.server.away()
			case <-r.feed.Closed():
				return fmt.Errorf("the consumer %s was deleted", r.group)
			}
		}
		at, err := m.Metadata()
		if err != nil {
			return err
		}
		seq := at.Sequence.Stream
		delivery := at.Sequence.Consumer
		if delivery > r.delivery+1 || seq >= r.next && delivery <= r.delivery {
			r.inStep = false
			if b.Len() > 0 {
				return nil
			}
			continue
		}
		r.delivery = max(r.delivery, delivery)
		if seq >= r.next {
			r.next = seq + 1
			r.unacked = append(r.unacked, m)
			r.add(b, seq, m.Subject(), m.Headers(), m.Data())
		} else if seq < r.confirmed { // a repeat of what is stored
			_ = m.Ack()
		}
	}
	return nil
}

// findPlace asks the consumer what was confirmed, and what it has sent since.
func (r *reader) findPlace(ctx context.Context) error {
	info, err := r.consumer.Info(ctx)
	if err != nil {
		return err
	}
	r.next = info.AckFloor.Stream + 1
	r.sent = info.Delivered.Stream
	r.delivery = info.Delivered.Consumer
	r.inStep = true
	r.confirmed = r.next
	return nil
}

// readStream reads up to what the consumer has sent. The server sends it again later. Only then can
// it be acknowledged, unless a newer message comes before.
func (r *reader) readStream(ctx context.Context, b *message.Batch) error {
	for r.next <= r.sent && !b.Full() {
		m, err := r.stream.GetMsg(ctx, r.next, jetstream.WithGetMsgSubject(r.server.filter))
		if errors.Is(err, jetstream.ErrMsgNotFound) || err == nil && m.Sequence > r.sent {
			r.next = r.sent + 1
			return nil
		}
		if err != nil {
			return err
		}
		r.next = m.Sequence + 1
		r.add(b, m.Sequence, m.Subject, m.Header, m.Data)
	}
	return nil
}

// deliveryHeaders are added by the server, and differ between a consumer and a direct read. They
// are left out, so that a message is the same when it comes again.
var deliveryHeaders = []string{"Nats-Pin-Id", "Nats-Stream", "Nats-Subject", "Nats-Sequence", "Nats-Time-Stamp"}

func (r *reader) add(b *message.Batch, seq uint64, subject string, header map[string][]string, body []byte) {
	m := &cloudevent.Message{
		Place:      fmt.Sprintf("message %d of the stream %s", seq, r.stream.CachedInfo().Config.Name),
		Headers:    make([]cloudevent.Header, 0, len(header)),
		Properties: []cloudevent.Header{{Name: "subject", Value: subject}},
		Body:       body,
		Encoded:    header["ce-outboxid"] == nil || header["eventType"] == nil, // the sink does not percent-encode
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

// ackPolicy lets the last message of a batch stand for all, except in a work queue.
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
	if r.ackPolicy() == jetstream.AckExplicitPolicy {
		for _, m := range r.unacked[:last] {
			_ = m.Ack() // if the connection is lost, the last one fails too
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
