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
	// sessionTimeout is how long the brokers wait for a crashed consumer before they reassign its
	// partitions.
	sessionTimeout = 10 * time.Second
	// topicRefreshInterval is how often the client checks for new topics.
	topicRefreshInterval = 5 * time.Second
	// requestTimeout limits pings, metadata requests and leaving the group.
	requestTimeout = 5 * time.Second
)

// reader implements [message.Reader] as a member of a consumer group. It keeps its client and its
// membership during an outage. If it rejoined as a new member, the brokers would wait for the old
// one to time out.
type reader struct {
	brokers *Sink
	client  *kgo.Client
}

func receive(a *sink.Address, userOpts []kgo.Opt) (sink.Source, error) {
	name := a.Path
	if name == "" {
		name = defaultTopic
	}
	topic, err := message.ParseTemplate(name)
	if err != nil {
		return nil, err
	}

	opts := []kgo.Opt{
		kgo.ConsumerGroup(a.Group),
		kgo.DisableAutoCommit(),
		kgo.SessionTimeout(sessionTimeout),
		kgo.MetadataMaxAge(topicRefreshInterval),
		// The default isolation level also reads aborted transactions.
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// This bounds memory, since the client prefetches one response.
		kgo.FetchMaxBytes(8 << 20),
		// The default resets by timestamp, but records carry the time at which the event occurred.
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	}
	if pattern := topic.Pattern("*"); strings.Contains(pattern, "*") {
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^"+strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, `[^.]+`)+"$"))
	} else {
		opts = append(opts, kgo.ConsumeTopics(pattern))
	}

	brokers, err := connect(a, userOpts, opts...)
	if err != nil {
		return nil, err
	}
	return message.NewSource(a, "ce_", &reader{brokers, brokers.client}), nil
}

// Connect verifies that a broker is reachable and that a matching topic exists.
func (r *reader) Connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := r.brokers.findTopics(ctx)
	return err
}

// Next polls for records. Polling does not report unavailable brokers, so Next pings them if no
// record arrives.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	pollCtx, cancel := context.WithTimeout(ctx, message.IdleWait)
	defer cancel()
	fetches := r.client.PollRecords(pollCtx, message.MaxBatch)
	for record := range fetches.RecordsAll() {
		addRecord(b, record)
	}
	if b.Len() > 0 {
		return nil // a fetch error will recur in a later poll
	}
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("receive from %s: %w", r.brokers.name, r.brokers.describeConnError(err))
	}

	pingCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := r.client.Ping(pingCtx); err != nil {
		return fmt.Errorf("receive from %s: %w", r.brokers.name, r.brokers.describeConnError(err))
	}
	return nil
}

func addRecord(b *message.Batch, r *kgo.Record) {
	m := &cloudevent.Message{
		Place:   fmt.Sprintf("offset %d of partition %d of the topic %s", r.Offset, r.Partition, r.Topic),
		Headers: make([]cloudevent.Header, len(r.Headers)),
		Properties: []cloudevent.Header{
			{Name: "key", Value: string(r.Key)},
			{Name: "timestamp", Value: r.Timestamp.UTC().Format(time.RFC3339Nano)},
		},
		Body: r.Value,
	}
	for i, h := range r.Headers {
		m.Headers[i] = cloudevent.Header{Name: h.Key, Value: string(h.Value)}
	}
	_ = b.AddMessage(m)
}

// Confirm commits the offsets. If that fails, the commit of the next batch covers them.
func (r *reader) Confirm(ctx context.Context) error {
	if err := r.client.CommitUncommittedOffsets(ctx); err != nil {
		return fmt.Errorf("receive from %s: commit the offsets: %w", r.brokers.name, r.brokers.describeConnError(err))
	}
	return nil
}

// Close leaves the group, so that another member gets the partitions at once.
func (r *reader) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_ = r.client.LeaveGroupContext(ctx)
	r.brokers.Close()
}
