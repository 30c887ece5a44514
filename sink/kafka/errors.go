package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/sink"
)

var (
	// sizeErrors and recordErrors are caused by one record, but fail its whole batch.
	sizeErrors   = []error{kerr.MessageTooLarge, kerr.RecordListTooLarge}
	recordErrors = append([]error{
		kerr.CorruptMessage, kerr.InvalidTimestamp, kerr.UnsupportedForMessageFormat,
		kerr.PolicyViolation, kerr.InvalidRecord, kerr.InvalidTopicException,
	}, sizeErrors...)
	// topicErrors affect only one topic or partition.
	topicErrors = []error{
		kerr.NotEnoughReplicas, kerr.NotEnoughReplicasAfterAppend,
		kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, kerr.UnknownTopicID,
	}
)

func isAny(err error, list []error) bool {
	return err != nil && slices.ContainsFunc(list, func(target error) bool { return errors.Is(err, target) })
}

// classify wraps err to tell the worker whether it concerns the event, its topic or the whole
// cluster. Pass one of [recordErrors] only if r was sent alone, since another record of the batch
// could otherwise be the cause.
func (s *Sink) classify(r *kgo.Record, err error) error {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return dispatch.Blocked(fmt.Errorf("produce to %s: topic %s does not exist: create it, for example by kafka-topics.sh --create --topic %[2]s, or add ?create=true to the address", s.name, r.Topic))
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return dispatch.Blocked(fmt.Errorf("produce to %s: the user may not write to topic %s: %w", s.name, r.Topic, err))
	case isAny(err, topicErrors):
		return dispatch.Blocked(fmt.Errorf("produce to %s: topic %s: %w", s.name, r.Topic, err))
	case isAny(err, sizeErrors):
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the message has %d bytes, more than topic %s allows (max.message.bytes): %w", s.name, recordSize(r), r.Topic, err))
	case isAny(err, recordErrors):
		return fmt.Errorf("produce to %s: %w", s.name, err)
	}
	return dispatch.Unavailable(fmt.Errorf("produce to %s: %w", s.name, s.describeConnError(err)))
}

// quickPing returns the connection error if a ping fails within a second, and nil otherwise. Other
// requests hide that error, because the client retries them.
func (s *Sink) quickPing(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	err := s.clients.shared.Load().Ping(ctx)
	if ctx.Err() == nil {
		return err
	}
	return nil
}

// quota records until when the brokers throttle this client.
type quota struct{ until atomic.Int64 } // in Unix nanoseconds

// OnBrokerThrottle implements [kgo.HookBrokerThrottle].
func (q *quota) OnBrokerThrottle(_ kgo.BrokerMetadata, pause time.Duration, afterResponse bool) {
	if until := time.Now().Add(pause).UnixNano(); afterResponse && until > q.until.Load() {
		q.until.Store(until)
	}
}

// checkQuota returns an error if the client is throttled for more than another second. The client
// waits out shorter delays by itself.
func (s *Sink) checkQuota() error {
	if pause := time.Until(time.Unix(0, s.quota.until.Load())); pause > time.Second {
		return dispatch.Throttled(pause, fmt.Errorf("produce to %s: the client is over its quota (throttle_time_ms)", s.name))
	}
	return nil
}

// describeConnError replaces a connection or login error with a message that an operator can act
// on.
func (s *Sink) describeConnError(err error) error {
	_, closedAtOnce := errors.AsType[*kgo.ErrFirstReadEOF](err)
	switch {
	case closedAtOnce:
		return errors.New("the broker closes each new connection: is it up, and does it want TLS (kafkas://) or a login (user:password@)?")
	case errors.Is(err, kerr.SaslAuthenticationFailed), s.hasLogin && errors.Is(err, io.EOF):
		// Kafka reports a failed login, but some compatible brokers just close the connection.
		return fmt.Errorf("the broker refuses the login: check the user, the password and the option sasl of the address: %w", err)
	}
	return sink.Broken(err)
}
