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

// classify wraps err to tell the worker whether it concerns the event, its subject or the whole
// server. It returns nil if err is nil.
func (s *natsSink) classify(m *client.Msg, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, client.ErrMaxPayload):
		return dispatch.Undeliverable(fmt.Errorf("%s: the message has %d bytes, and the server takes %d", s.errPrefix, m.Size(), s.conn.MaxPayload()))
	case errors.Is(err, client.ErrPermissionViolation):
		return dispatch.Blocked(fmt.Errorf("%s: %s", s.errPrefix, strings.ReplaceAll(err.Error(), m.Subject, withoutID(m.Subject))))
	case errors.Is(err, client.ErrNoResponders), errors.Is(err, jetstream.ErrStreamNotFound):
		return dispatch.Blocked(fmt.Errorf("%s: no stream takes the subject %s: create one, for example by nats stream add OUTBOX --subjects '%s' --defaults --server '%s', or add ?create=true to the address; if OUTBOX exists, add the subject to it",
			s.errPrefix, withoutID(m.Subject), s.filter, s.servers))
	case errors.Is(err, jetstream.ErrStreamMessageExceedsMaximum):
		return dispatch.Undeliverable(fmt.Errorf("%s: the message has %d bytes, more than its stream allows (max_msg_size)", s.errPrefix, m.Size()))
	case errors.Is(err, broker.ErrClosed):
		return dispatch.Unavailable(fmt.Errorf("%s: %w", s.errPrefix, broker.ErrClosed))
	case !s.conn.IsConnected(), errors.Is(err, client.ErrReconnectBufExceeded), errors.Is(err, client.ErrDisconnected):
		// These two errors show a lost connection even if the client has reconnected since.
		return dispatch.Unavailable(fmt.Errorf("%s: not connected: %w", s.errPrefix, s.connectionError()))
	}

	apiErr, _ := errors.AsType[*jetstream.APIError](err)
	switch {
	case errors.Is(err, jetstream.ErrAsyncPublishTimeout):
		err = fmt.Errorf("no acknowledgement within %s: is the server's disk full? Its log says why", responseTimeout)
	case apiErr == nil, apiErr.ErrorCode == clusterUnavailable:
	case apiErr.ErrorCode == headersTooLarge:
		return dispatch.Undeliverable(fmt.Errorf("%s: %w", s.errPrefix, err))
	case apiErr.Code == http.StatusTooManyRequests:
		return dispatch.Throttled(0, fmt.Errorf("%s: %w", s.errPrefix, err))
	case slices.Contains(serverFullCodes, apiErr.ErrorCode):
		err = fmt.Errorf("the server has no room for messages: free some, or raise its limits for JetStream: %w", err)
	default: // other streams may still accept messages
		return dispatch.Blocked(fmt.Errorf("%s: %w", s.errPrefix, err))
	}
	return dispatch.Unavailable(fmt.Errorf("%s: %w", s.errPrefix, err))
}

// withoutID replaces the aggregate id in subject with "*". Errors are then identical for all
// aggregates, and the log can deduplicate them.
func withoutID(subject string) string {
	tokens := strings.Split(subject, ".")
	for i, token := range tokens {
		if uuid.Validate(token) == nil {
			tokens[i] = "*"
		}
	}
	return strings.Join(tokens, ".")
}

// serverFullCodes mean that the server has no capacity left for any stream.
var serverFullCodes = []jetstream.ErrorCode{
	10023, // insufficient resources
	10002, // account limits exceeded
	10028, // insufficient memory
	10047, // insufficient storage
}

const (
	headersTooLarge     jetstream.ErrorCode = 10097
	clusterUnavailable  jetstream.ErrorCode = 10008
	invalidJSON         jetstream.ErrorCode = 10025
	invalidStreamConfig jetstream.ErrorCode = 10052
)

func hasCode(err error, code jetstream.ErrorCode) bool {
	apiErr, ok := errors.AsType[*jetstream.APIError](err)
	return ok && apiErr.ErrorCode == code
}
