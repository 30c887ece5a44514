package kafka

import (
	"context"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// defaultRetention is Kafka's default for retention.ms.
const defaultRetention = 7 * 24 * time.Hour

// topicInfo holds the state and the limits of a topic, as reported by the brokers.
type topicInfo struct {
	// err is the reason why the topic is unusable, or nil.
	err error
	// maxBytes is the topic's max.message.bytes, which limits a whole batch.
	maxBytes int
	// retention is zero if the timestamp that the sink sets does not affect a record's deletion.
	retention time.Duration
}

// describeTopic returns the cached information about a topic, or queries the brokers.
func (s *Sink) describeTopic(ctx context.Context, name string) topicInfo {
	if known, ok := s.topics.Load(name); ok {
		return known.(topicInfo)
	}
	t := topicInfo{err: s.checkTopic(ctx, name), maxBytes: s.maxBytes, retention: defaultRetention}
	if t.err != nil {
		return t
	}
	settings := s.topicSettings(ctx, name)
	if n, err := strconv.Atoi(settings["max.message.bytes"]); err == nil {
		t.maxBytes = n
	}
	if text, ok := settings["retention.ms"]; ok {
		retention, _ := time.ParseDuration(text + "ms") // 0 if it overflows a Duration
		t.retention = max(retention, 0)
	}
	if settings["message.timestamp.type"] == "LogAppendTime" || settings["cleanup.policy"] == "compact" {
		t.retention = 0
	}
	s.topics.Store(name, t)
	return t
}

// checkTopic returns an error if a topic is missing or forbidden. Producing to such a topic would
// make the client retry, and delay the other records of the delivery.
func (s *Sink) checkTopic(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.quickPing(ctx); err != nil {
		return err
	}
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	request.AllowAutoTopicCreation = s.create
	response, err := request.RequestWith(ctx, s.clients.shared.Load())
	if err != nil || len(response.Topics) == 0 {
		return err
	}
	err = kerr.ErrorForCode(response.Topics[0].ErrorCode)
	if s.create && kerr.IsRetriable(err) {
		return nil // the brokers are creating it
	}
	return err
}

// topicSettings returns a topic's configuration. The result is empty if the request fails or the
// user may not read the configuration.
func (s *Sink) topicSettings(ctx context.Context, name string) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}}
	response, err := request.RequestWith(ctx, s.clients.shared.Load())
	if err != nil || len(response.Resources) == 0 {
		return nil
	}
	settings := make(map[string]string)
	for _, c := range response.Resources[0].Configs {
		if c.Value != nil {
			settings[c.Name] = *c.Value
		}
	}
	return settings
}

// warnOfAge logs a warning if a record is already older than half of its topic's retention.
func (s *Sink) warnOfAge(r *kgo.Record, t topicInfo, now time.Time) {
	if t.retention > 0 && now.Sub(r.Timestamp) > t.retention/2 && !s.logged.Lately(r.Topic, now) {
		s.log.Warn().Stringer("sink", s).Str("topic", r.Topic).Stringer("retention", t.retention).
			Msg("old_timestamp: Kafka can delete old events before they are read; use ?timestamp=sent")
	}
}
