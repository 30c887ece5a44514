package nats

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/google/uuid"
	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/sink/internal/broker"
)

// explain gives an error its scope.
func (s *Sink) explain(m *client.Msg, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, client.ErrMaxPayload):
		return dispatch.Undeliverable(fmt.Errorf("%s: the message has %d bytes, and the server takes %d", s.task, m.Size(), s.conn.MaxPayload()))
	case errors.Is(err, client.ErrPermissionViolation):
		return dispatch.Blocked(fmt.Errorf("%s: %s", s.task, strings.ReplaceAll(err.Error(), m.Subject, withoutID(m.Subject))))
	case errors.Is(err, client.ErrNoResponders), errors.Is(err, jetstream.ErrStreamNotFound):
		return dispatch.Blocked(fmt.Errorf("%s: no stream takes the subject %s: create one, for example by nats stream add OUTBOX --subjects '%s', or add ?create=true to the address",
			s.task, withoutID(m.Subject), s.filter))
	case errors.Is(err, jetstream.ErrStreamMessageExceedsMaximum):
		return dispatch.Undeliverable(fmt.Errorf("%s: the message has %d bytes, and its stream takes fewer (max_msg_size)", s.task, m.Size()))
	case errors.Is(err, broker.ErrClosed):
		return dispatch.Unavailable(fmt.Errorf("%s: %w", s.task, broker.ErrClosed))
	case !s.conn.IsConnected():
		return dispatch.Unavailable(fmt.Errorf("%s: not connected: %w", s.task, s.away()))
	}
	refused, _ := errors.AsType[*jetstream.APIError](err)
	switch {
	case errors.Is(err, jetstream.ErrAsyncPublishTimeout):
		err = fmt.Errorf("no acknowledgement within %s: is the server's disk full? Its log says why", answerWithin)
	case refused == nil, refused.ErrorCode == clusterAway:
	case refused.ErrorCode == headersTooLarge:
		return dispatch.Undeliverable(fmt.Errorf("%s: %w", s.task, err))
	case refused.Code == http.StatusTooManyRequests:
		return dispatch.Throttled(0, fmt.Errorf("%s: %w", s.task, err))
	case slices.Contains(ofServer, refused.ErrorCode):
		err = fmt.Errorf("the server has no room for messages: free some, or raise its limits for JetStream: %w", err)
	default: // other streams may have room
		return dispatch.Blocked(fmt.Errorf("%s: %w", s.task, err))
	}
	return dispatch.Unavailable(fmt.Errorf("%s: %w", s.task, err))
}

// withoutID returns a subject with * in place of the aggregate's id, so that the log need not have
// the same error for each aggregate.
func withoutID(subject string) string {
	tokens := strings.Split(subject, ".")
	for i, token := range tokens {
		if uuid.Validate(token) == nil {
			tokens[i] = "*"
		}
	}
	return strings.Join(tokens, ".")
}

// ofServer are the errors of a server that has no room for any stream: insufficient resources, and
// those of the account, the memory and the storage.
var ofServer = []jetstream.ErrorCode{10023, 10002, 10028, 10047}

const (
	headersTooLarge     jetstream.ErrorCode = 10097
	clusterAway         jetstream.ErrorCode = 10008
	invalidJSON         jetstream.ErrorCode = 10025
	invalidStreamConfig jetstream.ErrorCode = 10052
)

func hasCode(err error, code jetstream.ErrorCode) bool {
	refused, ok := errors.AsType[*jetstream.APIError](err)
	return ok && refused.ErrorCode == code
}
