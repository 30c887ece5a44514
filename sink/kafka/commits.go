package kafka

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commits keeps a group from applying the offsets of a deleted topic to a new one of the same name.
// Before 4.2, Kafka commits by name, so a late commit would skip the new topic's first records.
// Each commit therefore has a label in its metadata: the ids of the cluster and of the topic.
// Offsets that a tool has set, or mirrored from another cluster, are always valid.
type commits struct {
	mu      sync.Mutex
	cluster string
	stale   map[string][]int32 // the newly assigned partitions whose commit is from a deleted topic
}

func (c *commits) label(topicID [16]byte) string {
	if topicID == [16]byte{} { // the broker has no topic ids
		return ""
	}
	return fmt.Sprintf("%s/%x", c.cluster, topicID)
}

// addLabels labels each offset with the topic from which the client fetched it.
func (c *commits) addLabels(request *kmsg.OffsetCommitRequest) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, topic := range request.Topics {
		for i := range topic.Partitions {
			topic.Partitions[i].Metadata = new(c.label(topic.TopicID))
		}
	}
	return nil
}

// findStale checks the commits of newly assigned partitions. An error makes the client rejoin.
func (c *commits) findStale(ctx context.Context, client *kgo.Client, fetched *kmsg.OffsetFetchResponse) error {
	request := kmsg.NewPtrMetadataRequest()
	for _, topic := range fetched.Groups[0].Topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &topic.Topic})
	}
	metadata, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	current := make(map[string]kmsg.MetadataResponseTopic)
	for _, topic := range metadata.Topics {
		current[*topic.Topic] = topic
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if metadata.ClusterID != nil {
		c.cluster = *metadata.ClusterID
	}
	c.stale = make(map[string][]int32)
	for _, topic := range fetched.Groups[0].Topics {
		for _, p := range topic.Partitions {
			if p.ErrorCode == kerr.TopicAuthorizationFailed.Code {
				// The client would keep the partition, and never ask for its offset again.
				return kerr.TopicAuthorizationFailed
			}
			if p.ErrorCode != 0 || p.Metadata == nil || !strings.HasPrefix(*p.Metadata, c.cluster+"/") {
				continue
			}
			if err := kerr.ErrorForCode(current[topic.Topic].ErrorCode); err != nil {
				return err
			}
			if *p.Metadata != c.label(current[topic.Topic].TopicID) {
				c.stale[topic.Topic] = append(c.stale[topic.Topic], p.Partition)
			}
		}
	}
	return nil
}

// rewindStale moves the partitions that findStale has just found to their start.
func (c *commits) rewindStale(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for topic, partitions := range offsets {
		for _, partition := range c.stale[topic] {
			partitions[partition] = kgo.NewOffset().AtStart()
		}
	}
	return offsets, nil
}
