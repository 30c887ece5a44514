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
var legalTopic = regexp.MustCompile(fmt.Sprintf(`^[a-zA-Z0-9._-]{1,%d}$`, maxTopicBytes))

// Check verifies that a broker responds and accepts the credentials, and that the user may write to
// at least one matching topic. If the topic name has a placeholder, the topics of some events can
// still be missing.
func (s *Sink) Check(ctx context.Context) error {
	s.unchecked.Set(nil)
	topics, err := s.findTopics(ctx)
	if err != nil {
		return err
	}
	if len(topics) == 0 && !legalTopic.MatchString(s.topic.Pattern("_")) {
		return fmt.Errorf("%s: invalid topic name: use up to %d characters from a-z, A-Z, 0-9, ., _ and -", s, maxTopicBytes)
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

// findTopics returns the existing topics that match the address. It returns an error if there are
// none, unless the option create is set.
func (s *Sink) findTopics(ctx context.Context) ([]kmsg.MetadataResponseTopic, error) {
	client := s.clients.shared.Load()
	// Ping fails fast, because the client does not retry it like other requests.
	err := broker.Within(ctx, func() error { return client.Ping(ctx) })
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.name, s.describeConnError(err))
	}

	// List all topics. A request for one topic by name could make the broker create it.
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.name, s.describeConnError(err))
	}
	pattern := s.topic.Pattern("*")
	topics := slices.DeleteFunc(response.Topics, func(topic kmsg.MetadataResponseTopic) bool {
		matches, _ := path.Match(pattern, *topic.Topic)
		return !matches
	})
	if len(topics) == 0 && !s.create {
		return nil, fmt.Errorf("%s: no topic is called %s: create one, for example by kafka-topics.sh --create --topic %s, or add ?create=true to the address",
			s, pattern, s.topic.Pattern("order"))
	}
	return topics, nil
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
