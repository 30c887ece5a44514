package kafka

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/sink/internal/broker"
)

// legalTopic matches the names that Kafka allows.
var legalTopic = regexp.MustCompile(fmt.Sprintf(`^[a-zA-Z0-9._-]{1,%d}$`, longestTopic))

// Check reports whether a broker answers and takes the credentials, and whether the user may write
// to a topic for some events. With a field in its name others can be missing.
func (s *Sink) Check(ctx context.Context) error {
	s.unchecked.Set(nil)
	topics, err := s.findTopics(ctx)
	if err != nil {
		return err
	}
	if len(topics) == 0 && !legalTopic.MatchString(s.topic.Pattern("_")) {
		return fmt.Errorf("%s: invalid topic name: use up to %d characters from a-z, A-Z, 0-9, ., _ and -", s, longestTopic)
	}
	pattern := s.topic.Pattern("*")
	if len(topics) > 0 && !slices.ContainsFunc(topics, maybeWritable) {
		return fmt.Errorf("%s: the user may not write to topic %s", s, pattern)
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
	s.unchecked.Set(append(unchecked, "whether each partition has as many replicas as min.insync.replicas demands"))
	return nil
}

// Unchecked lists the conditions that the latest [Sink.Check] did not verify.
func (s *Sink) Unchecked() []string { return s.unchecked.List() }

// findTopics returns the topics that the address names. Without the option create, it returns an
// error if there is none.
func (s *Sink) findTopics(ctx context.Context) ([]kmsg.MetadataResponseTopic, error) {
	client := s.clients.shared.Load()
	err := broker.Within(ctx, func() error { return client.Ping(ctx) }) // unlike other requests, it is not repeated
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.name, s.cause(err))
	}
	request := kmsg.NewPtrMetadataRequest() // of all topics: a broker can create one that is named
	request.IncludeTopicAuthorizedOperations = true
	answer, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.name, s.cause(err))
	}
	pattern := s.topic.Pattern("*")
	topics := slices.DeleteFunc(answer.Topics, func(topic kmsg.MetadataResponseTopic) bool {
		named, _ := path.Match(pattern, *topic.Topic)
		return !named
	})
	if len(topics) == 0 && !s.create {
		return nil, fmt.Errorf("%s: no topic is called %s: create one, for example by kafka-topics.sh --create --topic %s, or add ?create=true to the address",
			s, pattern, s.topic.Pattern("order"))
	}
	return topics, nil
}

// allows reports whether the broker has listed an operation among those of the user.
func allows(topic kmsg.MetadataResponseTopic, operation kmsg.ACLOperation) bool {
	return topic.AuthorizedOperations&(1<<operation) != 0
}

// maybeWritable is false only if the broker forbids writing. A user who sees a topic may describe
// it, so a list without that operation comes from a broker that does not tell.
func maybeWritable(topic kmsg.MetadataResponseTopic) bool {
	return allows(topic, kmsg.ACLOperationWrite) || !allows(topic, kmsg.ACLOperationDescribe)
}
