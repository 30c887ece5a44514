package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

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
	// requestTimeout limits pings, metadata requests, commits and leaving the group.
	requestTimeout = 5 * time.Second
)

// isUnreadable reports whether err concerns a topic that is forbidden or deleted. That is no
// outage, because the other topics can still be read.
func isUnreadable(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.UnknownTopicID) ||
		errors.Is(err, kerr.UnknownTopicOrPartition)
}

// reader implements [message.Reader] as a member of a consumer group. It keeps its client and its
// membership during an outage. If it rejoined as a new member, the brokers would wait for the old
// one to time out.
type reader struct {
	brokers *kafkaSink
	client  *kgo.Client
	commits commits
	topics  []string // that the client consumed at the last poll
}

func receive(a *sink.Address, userOpts []kgo.Opt) (sink.Source, error) {
	form, err := parseRouterForm(a)
	if err != nil {
		return nil, err
	}
	if form.value != nil && form.value.json {
		return nil, errors.New("option value-converter: an inbox cannot unwrap JsonConverter's bodies, so give it a topic that is written without this option")
	}
	topic, err := message.ParseTemplate(cmp.Or(a.Path, defaultTopic))
	if err != nil {
		return nil, err
	}

	r := new(reader)
	opts := []kgo.Opt{
		kgo.ConsumerGroup(a.Group),
		kgo.DisableAutoCommit(),
		kgo.OnOffsetsFetched(r.commits.findStale),
		kgo.AdjustFetchOffsetsFn(r.commits.rewindStale),
		kgo.SessionTimeout(sessionTimeout),
		// These two add to the time in which the client notices a frozen broker or a deleted topic.
		kgo.HeartbeatInterval(time.Second),
		kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.MetadataMaxAge(topicRefreshInterval),
		// The default isolation level also reads aborted transactions.
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// The group commits past transaction markers, so that an expired marker is not a gap.
		kgo.KeepControlRecords(),
		// This bounds memory, since the client prefetches one response.
		kgo.FetchMaxBytes(8 << 20),
		// The default resets by timestamp, but a record can have the time when its event occurred.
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
	r.brokers = brokers
	r.client = brokers.client
	return message.NewSource(a, "ce_", r), nil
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
	for pollCtx.Err() == nil {
		fetches, err := r.poll(pollCtx)
		for record := range fetches.RecordsAll() {
			if !record.Attrs.IsControl() {
				addRecord(b, record)
			}
		}
		switch {
		case b.Len() > 0:
			return nil // a fetch error will recur in a later poll
		case !fetches.Empty():
			return r.Confirm(ctx) // there are only transaction markers
		case err != nil:
			return fmt.Errorf("receive from %s: %w", r.brokers.name, r.brokers.describeConnError(err))
		}
	}
	return r.ping(ctx)
}

// ping asks any broker for the topics. A fetch does not always report that its topic is deleted.
func (r *reader) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	topics := make([]kmsg.MetadataRequestTopic, len(r.topics))
	for i, name := range r.topics {
		topics[i].Topic = &name
	}
	response, err := r.brokers.metadata(ctx, kmsg.MetadataRequest{Topics: topics})
	if err != nil {
		return fmt.Errorf("receive from %s: %w", r.brokers.name, r.brokers.describeConnError(err))
	}
	for _, topic := range response.Topics {
		if topic.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			r.warnOfTopic(*topic.Topic, "it does not exist")
		}
	}
	return nil
}

// poll fetches records, and logs what cannot be read. It returns no error for an unreadable topic.
func (r *reader) poll(ctx context.Context) (fetches kgo.Fetches, err error) {
	uncommitted := r.client.UncommittedOffsets()
	fetches = r.client.PollRecords(ctx, message.MaxBatch)
	r.warnOfGaps(fetches, uncommitted)

	var deleted []string
	for _, failure := range fetches.Errors() {
		switch {
		case errors.Is(failure.Err, context.DeadlineExceeded):
		case !isUnreadable(failure.Err):
			err = failure.Err
		case failure.Topic == "": // from findStale: the client is rejoining
		case errors.Is(failure.Err, kerr.TopicAuthorizationFailed):
			r.warnOfTopic(failure.Topic, "the user may not read it")
		default:
			r.warnOfTopic(failure.Topic, "it was deleted; a new topic of that name is read from its start")
			deleted = append(deleted, failure.Topic)
		}
	}
	if len(deleted) > 0 { // The client keeps a topic's first id until the topic is purged.
		r.client.PurgeTopicsFromClient(deleted...)
		r.client.AddConsumeTopics(deleted...)
		r.client.ForceMetadataRefresh()
	}

	// With a pattern, the client silently drops a topic that the brokers no longer list.
	topics := r.client.GetConsumeTopics()
	slices.Sort(topics)
	for _, topic := range r.topics {
		if _, found := slices.BinarySearch(topics, topic); !found {
			r.warnOfTopic(topic, "it was deleted, or the user may no longer read it")
		}
	}
	r.topics = topics
	return fetches, err
}

func (r *reader) warnOfTopic(topic, reason string) {
	if !r.brokers.logged.Lately("left out "+topic, time.Now()) {
		r.brokers.log.Warn().Str("topic", topic).Str("reason", reason).Msg("topic_left_out")
	}
}

// warnOfGaps logs the partitions whose start has passed the group's position. uncommitted holds the
// positions from before the fetch whose commit has failed. A new group has no positions.
func (r *reader) warnOfGaps(fetches kgo.Fetches, uncommitted map[string]map[int32]kgo.EpochOffset) {
	committed := r.client.CommittedOffsets()
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		position, known := uncommitted[p.Topic][p.Partition]
		if !known {
			position, known = committed[p.Topic][p.Partition]
		}
		if !known || len(p.Records) == 0 {
			return
		}
		missed := min(p.LogStartOffset, p.Records[0].Offset) - position.Offset
		if missed > 0 {
			r.brokers.log.Error().Str("topic", p.Topic).Int32("partition", p.Partition).Int64("about", missed).
				Msg("entries_missed: Kafka deleted records before they were read; raise the retention, and let the sender send them again")
		}
	})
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
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	err := r.client.CommitUncommittedOffsets(kgo.PreCommitFnContext(ctx, r.commits.addLabels))
	rebalancing := errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration)
	if err != nil && !rebalancing && !isUnreadable(err) {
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
