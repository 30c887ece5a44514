package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/sink/internal/broker"
)

// legalTopic matches the names that Kafka allows.
var legalTopic = regexp.MustCompile(fmt.Sprintf(`^[a-zA-Z0-9._-]{1,%d}$`, maxTopicBytes))

// Check verifies that each broker responds at its advertised address and accepts the credentials,
// and that the sink may write to at least one matching topic. If the topic name has a placeholder,
// the topics of some events can still be missing or compacted.
func (s *kafkaSink) Check(ctx context.Context) error {
	s.SetUnchecked(nil)
	if !legalTopic.MatchString(s.topic.Pattern("_")) {
		return s.invalidTopic()
	}
	topics, err := s.findTopics(ctx)
	if err != nil {
		return err
	}
	err = s.checkBrokers(ctx)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, s.describeConnError(err))
	}
	pattern := s.topic.Pattern("*")
	if len(topics) > 0 && !slices.ContainsFunc(topics, maybeWritable) {
		return fmt.Errorf("%s: the user may not write to topic %s", s, pattern)
	}
	if err := cmp.Or(s.checkCompaction(ctx, topics), s.checkProducerID(ctx)); err != nil {
		return fmt.Errorf("%s: %w", s, err)
	}

	var unchecked []string
	switch {
	case s.create && (len(topics) == 0 || !broker.IsFixed(s.topic)):
		unchecked = append(unchecked, "whether the brokers create a missing topic "+pattern+" that the user may write to")
	case !broker.IsFixed(s.topic):
		unchecked = append(unchecked, "whether each event has a topic "+pattern+" that the user may write to")
	case !allows(topics[0], kmsg.ACLOperationWrite):
		unchecked = append(unchecked, "whether the user may write to topic "+pattern)
	}
	s.SetUnchecked(append(unchecked, "whether each partition has as many replicas as min.insync.replicas demands"))
	return nil
}

// checkCompaction returns an error if the sink would refuse all of topics as compacted.
func (s *kafkaSink) checkCompaction(ctx context.Context, topics []kmsg.MetadataResponseTopic) error {
	infos := make(map[string]*topicInfo)
	for _, topic := range topics {
		if !topic.IsInternal {
			infos[*topic.Topic] = new(topicInfo)
		}
	}
	if s.allowsCompaction || len(infos) == 0 {
		return nil
	}
	s.addSettings(ctx, infos)
	for _, t := range infos {
		if !t.compacted {
			return nil
		}
	}
	return compactedTopic(slices.Min(slices.Collect(maps.Keys(infos))))
}

// checkProducerID returns an error if the brokers refuse a producer id for a lasting reason.
func (s *kafkaSink) checkProducerID(ctx context.Context) error {
	if !s.options.idempotent {
		return nil
	}
	refusal := new(producer).askForID(ctx, s)
	if refusal == nil || isTransient(refusal) {
		return nil
	}
	return noProducerID(refusal)
}

// findTopics returns the existing topics that match the address. It returns an error if there are
// none, unless the option create is set.
func (s *kafkaSink) findTopics(ctx context.Context) ([]kmsg.MetadataResponseTopic, error) {
	response, err := s.metadata(ctx, kmsg.MetadataRequest{IncludeTopicAuthorizedOperations: true})
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.name, s.describeConnError(err))
	}
	pattern := s.topic.Pattern("*")
	topics := slices.DeleteFunc(response.Topics, func(topic kmsg.MetadataResponseTopic) bool {
		matches, _ := path.Match(pattern, *topic.Topic)
		return !matches
	})
	if len(topics) == 0 {
		return nil, s.explainNoTopic(ctx, pattern)
	}
	return topics, nil
}

// explainNoTopic returns the reason why no topic matches, or nil if the brokers are to create one.
func (s *kafkaSink) explainNoTopic(ctx context.Context, pattern string) error {
	if !legalTopic.MatchString(strings.ReplaceAll(pattern, "*", "_")) {
		return s.invalidTopic()
	}
	// The list of all topics omits those that the user may not see. A request by name tells.
	example := strings.ReplaceAll(pattern, "*", "order")
	response, err := s.metadata(ctx, kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &example}}})
	forbidden := err == nil && len(response.Topics) == 1 && response.Topics[0].ErrorCode == kerr.TopicAuthorizationFailed.Code
	switch {
	case forbidden && example == pattern:
		return fmt.Errorf("%s: the user may not access topic %s: a sink needs the permission Write, and an inbox Read", s, pattern)
	case s.create:
		return nil
	case forbidden:
		return fmt.Errorf("%s: the user may not access any existing topic %s: a sink needs the permission Write, and an inbox Read", s, pattern)
	}
	return fmt.Errorf("%s: no topic is called %s: create one with ?create=true in the address, or run: %s", s, pattern, s.createCommand(example))
}

func (s *kafkaSink) invalidTopic() error {
	return fmt.Errorf("%s: invalid topic name: use up to %d characters from a-z, A-Z, 0-9, ., _ and -", s, maxTopicBytes)
}

// checkBrokers connects to each broker at its advertised address, which is where records go.
func (s *kafkaSink) checkBrokers(ctx context.Context) error {
	response, err := s.metadata(ctx, noTopics)
	if err != nil {
		return err
	}
	errs := make([]error, len(response.Brokers))
	var group sync.WaitGroup
	for i, b := range response.Brokers {
		group.Go(func() {
			err := s.ping(ctx, b.NodeID)
			if err != nil {
				errs[i] = &brokerError{broker: node{b.NodeID, b.Host, b.Port}, err: err}
			}
		})
	}
	group.Wait()
	return cmp.Or(errs...)
}

// allows reports whether the broker lists operation among the user's authorized operations.
func allows(topic kmsg.MetadataResponseTopic, operation kmsg.ACLOperation) bool {
	return topic.AuthorizedOperations&(1<<operation) != 0
}

// maybeWritable returns false only if the broker is known to forbid writing. A user who can see a
// topic may always describe it. So if Describe is not listed, the broker does not report authorized
// operations at all.
func maybeWritable(topic kmsg.MetadataResponseTopic) bool {
	return allows(topic, kmsg.ACLOperationWrite) || !allows(topic, kmsg.ACLOperationDescribe)
}
