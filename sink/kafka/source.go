package kafka

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

const (
	// aliveWithin is how long the brokers wait for a consumer that was killed, before another one
	// gets its partitions.
	aliveWithin = 10 * time.Second
	// lookForTopics is how often the client looks for new topics.
	lookForTopics = 5 * time.Second
	// askWithin bounds the question whether a broker is there.
	askWithin = 5 * time.Second
)

// reader reads topics as a member of a consumer group. It stays one while the brokers are away:
// they would wait for a member that is gone.
type reader struct {
	brokers *Sink
	client  *kgo.Client
}

func receive(a *sink.Address, own []kgo.Opt) (sink.Source, error) {
	name := a.Path
	if name == "" {
		name = defaultTopic
	}
	topic, err := message.ParseTemplate(name)
	if err != nil {
		return nil, err
	}
	opts := []kgo.Opt{
		kgo.ConsumerGroup(a.Group), kgo.DisableAutoCommit(), kgo.SessionTimeout(aliveWithin), kgo.MetadataMaxAge(lookForTopics),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),      // the default also reads aborted transactions
		kgo.FetchMaxBytes(8 << 20),                        // the client keeps one answer in advance
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), // the default goes by timestamps, which are those of the events
	}
	if pattern := topic.Pattern("*"); strings.Contains(pattern, "*") {
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^"+strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, `[^.]+`)+"$"))
	} else {
		opts = append(opts, kgo.ConsumeTopics(pattern))
	}
	brokers, err := connect(a, own, opts...)
	if err != nil {
		return nil, err
	}
	return message.NewSource(a, "ce_", &reader{brokers, brokers.clients.shared.Load()}), nil
}

// Connect asks whether a broker and the topic are there.
func (r *reader) Connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	_, err := r.brokers.findTopics(ctx)
	return err
}

// Next polls. The client says nothing of brokers that are away, so it asks if nothing comes.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	polling, cancel := context.WithTimeout(ctx, message.IdleWait)
	defer cancel()
	fetches := r.client.PollRecords(polling, message.MaxBatch)
	for record := range fetches.RecordsAll() {
		add(b, record)
	}
	if b.Len() > 0 {
		return nil // an error comes again
	}
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("receive from %s: %w", r.brokers.name, r.brokers.cause(err))
	}
	asking, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	if err := r.client.Ping(asking); err != nil {
		return fmt.Errorf("receive from %s: %w", r.brokers.name, r.brokers.cause(err))
	}
	return nil
}

func add(b *message.Batch, r *kgo.Record) {
	m := &cloudevent.Message{
		Place:      fmt.Sprintf("offset %d of partition %d of the topic %s", r.Offset, r.Partition, r.Topic),
		Headers:    make([]cloudevent.Header, len(r.Headers)),
		Properties: []cloudevent.Header{{Name: "key", Value: string(r.Key)}, {Name: "timestamp", Value: r.Timestamp.UTC().Format(time.RFC3339Nano)}},
		Body:       r.Value,
	}
	for i, h := range r.Headers {
		m.Headers[i] = cloudevent.Header{Name: h.Key, Value: string(h.Value)}
	}
	_ = b.AddMessage(m)
}

// Confirm commits the offsets. If that fails, those of the next batch say the same.
func (r *reader) Confirm(ctx context.Context) error {
	if err := r.client.CommitUncommittedOffsets(ctx); err != nil {
		return fmt.Errorf("receive from %s: commit the offsets: %w", r.brokers.name, r.brokers.cause(err))
	}
	return nil
}

// Close leaves the group, so that another member gets the partitions at once.
func (r *reader) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), askWithin)
	defer cancel()
	_ = r.client.LeaveGroupContext(ctx)
	r.brokers.Close()
}
