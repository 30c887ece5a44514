package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/internal/lib/pause"
)

// node is a broker with its advertised address.
type node struct {
	id   int32
	host string
	port int32
}

// topicInfo is a snapshot of a topic, as reported by a broker.
type topicInfo struct {
	// err is the reason why the topic is unusable, or nil.
	err error
	id  [16]byte
	// leaders has an entry for each partition, which is zero while the partition has no leader.
	leaders       []node
	compressFlags []kgo.CompressFlag
	settings
}

// hasPartitionsOf reports whether each key has the same partition in both snapshots.
func (t *topicInfo) hasPartitionsOf(other *topicInfo) bool {
	return t.id == other.id && len(t.leaders) == len(other.leaders)
}

// topicCache holds the usable topics that the sink has sent to.
type topicCache struct {
	generation atomic.Int64 // counts the topics that have vanished or been replaced

	mu     sync.Mutex
	byName map[string]*topicInfo
}

func (c *topicCache) get(name string) *topicInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byName[name]
}

func (c *topicCache) names() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.byName))
}

// update stores a snapshot, and returns the one to use. A topic never loses partitions, so a
// snapshot with fewer is from a broker that lags, and would move keys back.
func (c *topicCache) update(name string, t *topicInfo) *topicInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.byName[name]
	if known != nil && t.id != known.id {
		c.generation.Add(1)
	}
	switch {
	case t.err != nil:
		delete(c.byName, name)
	case known != nil && t.id == known.id && t.id != [16]byte{} && len(t.leaders) < len(known.leaders):
		return known
	default:
		c.byName[name] = t
	}
	return t
}

// expireSettings makes the next refresh read a topic's settings again.
func (c *topicCache) expireSettings(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.byName[name]; known != nil {
		expired := *known
		expired.readAt = time.Time{}
		c.byName[name] = &expired
	}
}

// describeTopics returns a snapshot of each topic, from the cache if that has them all.
func (s *kafkaSink) describeTopics(ctx context.Context, names []string) map[string]*topicInfo {
	topics := make(map[string]*topicInfo, len(names))
	for _, name := range names {
		topics[name] = s.topics.get(name)
		if topics[name] == nil || ctx.Err() != nil {
			return s.refreshTopics(ctx, names, s.create)
		}
	}
	return topics
}

// keepTopicsFresh notices added partitions and changed settings, until the sink is closed.
func (s *kafkaSink) keepTopicsFresh() {
	ctx := s.client.Context()
	for ctx.Err() == nil {
		if names := s.topics.names(); len(names) > 0 {
			s.refreshTopics(ctx, names, false)
		}
		_ = pause.For(ctx, topicRefreshInterval)
	}
}

// refreshTopics asks the brokers for a snapshot of each topic.
func (s *kafkaSink) refreshTopics(ctx context.Context, names []string, create bool) map[string]*topicInfo {
	request := kmsg.MetadataRequest{AllowAutoTopicCreation: create}
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := s.metadata(ctx, request)
	topics := make(map[string]*topicInfo, len(names))
	for _, name := range names {
		topics[name] = &topicInfo{err: cmp.Or[error](err, kerr.UnknownTopicOrPartition)}
	}
	if err != nil {
		return topics
	}

	nodes := make(map[int32]node)
	for _, b := range response.Brokers {
		nodes[b.NodeID] = node{b.NodeID, b.Host, b.Port}
	}
	for _, topic := range response.Topics {
		topics[*topic.Topic] = newTopicInfo(topic, nodes)
		if response.Version < 7 { // Kafka 2.1 brought both that version and zstd
			topics[*topic.Topic].compressFlags = []kgo.CompressFlag{kgo.CompressDisableZstd}
		}
	}
	s.addSettings(ctx, topics)
	for name, t := range topics {
		topics[name] = s.topics.update(name, t)
	}
	return topics
}

func newTopicInfo(topic kmsg.MetadataResponseTopic, nodes map[int32]node) *topicInfo {
	if topic.ErrorCode != 0 || len(topic.Partitions) == 0 {
		return &topicInfo{err: cmp.Or[error](kerr.ErrorForCode(topic.ErrorCode), kerr.LeaderNotAvailable)}
	}
	leaders := make(map[int32]node)
	for _, p := range topic.Partitions {
		leaders[p.Partition] = nodes[p.Leader]
	}
	t := &topicInfo{id: topic.TopicID}
	for number := range int32(len(leaders)) {
		t.leaders = append(t.leaders, leaders[number])
	}
	return t
}

// noTopics asks only for the brokers.
var noTopics = kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}

func (s *kafkaSink) metadata(ctx context.Context, request kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	return askAny(ctx, s.client, func(ctx context.Context, to kmsg.Requestor) (*kmsg.MetadataResponse, error) {
		own := request // the client sets its version
		return own.RequestWith(ctx, to)
	})
}
