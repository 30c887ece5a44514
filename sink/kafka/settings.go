package kafka

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// settingsMaxAge is long, because a broker logs each request that the user may not make.
const settingsMaxAge = 5 * time.Minute

// settings holds the parts of a topic's configuration that concern the sink.
type settings struct {
	readAt time.Time
	// maxBytes limits a whole batch.
	maxBytes  int
	compacted bool
}

// addSettings completes new snapshots from the cache, or asks the brokers. Defaults apply if the
// user may not read a topic's configuration.
func (s *kafkaSink) addSettings(ctx context.Context, topics map[string]*topicInfo) {
	var due []kmsg.DescribeConfigsRequestResource
	for name, t := range topics {
		t.settings = s.parseSettings(name, nil)
		if known := s.topics.get(name); known != nil && known.id == t.id {
			t.settings = known.settings
		}
		if t.err == nil && time.Since(t.readAt) > settingsMaxAge {
			t.readAt = time.Now()
			due = append(due, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name})
		}
	}
	if len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := askAny(ctx, s.client, func(ctx context.Context, to kmsg.Requestor) (*kmsg.DescribeConfigsResponse, error) {
		request := kmsg.DescribeConfigsRequest{Resources: due}
		return request.RequestWith(ctx, to)
	})
	if err != nil {
		return
	}

	for _, resource := range response.Resources {
		name := resource.ResourceName
		if topics[name] == nil {
			continue
		}
		read := s.parseSettings(name, resource.Configs)
		if resource.ErrorCode != kerr.UnknownTopicOrPartition.Code { // a new topic can be unknown there
			read.readAt = time.Now()
		}
		topics[name].settings = read
	}
}

func (s *kafkaSink) parseSettings(topic string, configs []kmsg.DescribeConfigsResponseResourceConfig) settings {
	values := make(map[string]string)
	for _, c := range configs {
		if c.Value != nil {
			values[c.Name] = *c.Value
		}
	}
	read := settings{
		maxBytes:  min(int(s.options.maxBatchBytes(topic)), s.options.maxWriteBytes-requestOverhead),
		compacted: strings.Contains(values["cleanup.policy"], "compact"),
	}
	if n, err := strconv.Atoi(values["max.message.bytes"]); err == nil {
		read.maxBytes = min(read.maxBytes, n)
	}
	return read
}

// compactedTopic describes why the sink does not send to a compacted topic.
func compactedTopic(name string) error {
	return fmt.Errorf("topic %s is compacted, so Kafka keeps only each aggregate's last event: set cleanup.policy=delete, or accept that with ?compacted=true", name)
}
