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
	// ofSize and ofRecord are the errors that speak of a record, or of its neighbours in a batch.
	ofSize   = []error{kerr.MessageTooLarge, kerr.RecordListTooLarge}
	ofRecord = append([]error{
		kerr.CorruptMessage, kerr.InvalidTimestamp, kerr.UnsupportedForMessageFormat, kerr.PolicyViolation, kerr.InvalidRecord, kerr.InvalidTopicException,
	}, ofSize...)
	// ofTopic are the errors of one topic or partition.
	ofTopic = []error{kerr.NotEnoughReplicas, kerr.NotEnoughReplicasAfterAppend, kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, kerr.UnknownTopicID}
)

func isAny(err error, list []error) bool {
	return err != nil && slices.ContainsFunc(list, func(target error) bool { return errors.Is(err, target) })
}

// explain gives an error its scope. An error of [ofRecord] must be that of a record that went
// alone.
func (s *Sink) explain(r *kgo.Record, err error) error {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return dispatch.Blocked(fmt.Errorf("produce to %s: topic %s does not exist: create it, for example by kafka-topics.sh --create --topic %[2]s, or add ?create=true to the address", s.name, r.Topic))
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return dispatch.Blocked(fmt.Errorf("produce to %s: the user may not write to topic %s: %w", s.name, r.Topic, err))
	case isAny(err, ofTopic):
		return dispatch.Blocked(fmt.Errorf("produce to %s: topic %s: %w", s.name, r.Topic, err))
	case isAny(err, ofSize):
		return dispatch.Undeliverable(fmt.Errorf("produce to %s: the message has %d bytes, and topic %s takes fewer (max.message.bytes): %w", s.name, size(r), r.Topic, err))
	case isAny(err, ofRecord):
		return fmt.Errorf("produce to %s: %w", s.name, err)
	}
	return dispatch.Unavailable(fmt.Errorf("produce to %s: %w", s.name, s.cause(err)))
}

// refusal returns why no broker can be reached, if that shows at once. With other requests the
// client tries again, and does not tell.
func (s *Sink) refusal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	err := s.clients.shared.Load().Ping(ctx)
	if ctx.Err() == nil {
		return err
	}
	return nil
}

// quota knows until when a broker has asked for a pause.
type quota struct{ until atomic.Int64 } // in Unix nanoseconds

// OnBrokerThrottle implements [kgo.HookBrokerThrottle].
func (q *quota) OnBrokerThrottle(_ kgo.BrokerMetadata, pause time.Duration, afterResponse bool) {
	if until := time.Now().Add(pause).UnixNano(); afterResponse && until > q.until.Load() {
		q.until.Store(until)
	}
}

// throttled returns an error during a long pause. The client sits out short ones.
func (s *Sink) throttled() error {
	if pause := time.Until(time.Unix(0, s.quota.until.Load())); pause > time.Second {
		return dispatch.Throttled(pause, fmt.Errorf("produce to %s: the client is over its quota (throttle_time_ms)", s.name))
	}
	return nil
}

// cause says more clearly why no broker can be reached.
func (s *Sink) cause(err error) error {
	_, first := errors.AsType[*kgo.ErrFirstReadEOF](err)
	switch {
	case first:
		return errors.New("the broker closes each new connection: is it up, and does it want TLS (kafkas://) or a login (user:password@)?")
	case errors.Is(err, kerr.SaslAuthenticationFailed), s.login && errors.Is(err, io.EOF): // Kafka says it, others only close the connection
		return fmt.Errorf("the broker refuses the login: check the user, the password and the option sasl of the address: %w", err)
	}
	return sink.Broken(err)
}
