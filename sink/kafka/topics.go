package kafka

import (
	"context"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// usualRetention is Kafka's default for retention.ms.
const usualRetention = 7 * 24 * time.Hour

// topic is what the brokers say about a topic.
type topic struct {
	err       error         // why the topic takes nothing
	maxBytes  int           // of a batch
	retention time.Duration // 0: a record's own timestamp does not matter
}

// describe returns a topic. It asks the brokers about a new one.
func (s *Sink) describe(ctx context.Context, name string) topic {
	if known, ok := s.topics.Load(name); ok {
		return known.(topic)
	}
	t := topic{err: s.find(ctx, name), maxBytes: s.maxBytes, retention: usualRetention}
	if t.err != nil {
		return t
	}
	settings := s.settings(ctx, name)
	if n, err := strconv.Atoi(settings["max.message.bytes"]); err == nil {
		t.maxBytes = n
	}
	if text, told := settings["retention.ms"]; told {
		retention, _ := time.ParseDuration(text + "ms") // 0 for centuries
		t.retention = max(retention, 0)
	}
	if settings["message.timestamp.type"] == "LogAppendTime" || settings["cleanup.policy"] == "compact" {
		t.retention = 0
	}
	s.topics.Store(name, t)
	return t
}

// find returns an error for a topic that is missing or forbidden. The client would look for it
// several times, and hold up the other records of the call.
func (s *Sink) find(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.refusal(ctx); err != nil {
		return err
	}
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	request.AllowAutoTopicCreation = s.create
	answer, err := request.RequestWith(ctx, s.clients.shared.Load())
	if err != nil || len(answer.Topics) == 0 {
		return err
	}
	err = kerr.ErrorForCode(answer.Topics[0].ErrorCode)
	if s.create && kerr.IsRetriable(err) {
		return nil // the brokers are creating it
	}
	return err
}

// settings returns those of a topic, or none if the user may not read them.
func (s *Sink) settings(ctx context.Context, name string) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}}
	answer, err := request.RequestWith(ctx, s.clients.shared.Load())
	if err != nil || len(answer.Resources) == 0 {
		return nil
	}
	settings := make(map[string]string)
	for _, c := range answer.Resources[0].Configs {
		if c.Value != nil {
			settings[c.Name] = *c.Value
		}
	}
	return settings
}

// warnOfAge logs a record that has used up half of its topic's retention before it is sent.
func (s *Sink) warnOfAge(r *kgo.Record, t topic, now time.Time) {
	if t.retention > 0 && now.Sub(r.Timestamp) > t.retention/2 && !s.logged.Lately(r.Topic, now) {
		s.log.Warn().Stringer("sink", s).Str("topic", r.Topic).Stringer("retention", t.retention).
			Msg("old_timestamp: Kafka can delete old events before they are read; use ?timestamp=sent")
	}
}
