package inbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"time"

	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/sink/cloudevent"
)

// attributes are the headers of the binary mode.
var attributes = cloudevent.NewHeaders("ce-")

// refusal is an answer that is not 204.
type refusal struct {
	status int
	reason string
}

// maxReasons is how many refused events of a batch an answer names.
const maxReasons = 100

// unavailable does not tell the sender the cause. The log has it.
var unavailable = &refusal{http.StatusServiceUnavailable, "the database takes no events now"}

// unprocessable refuses for good. It returns nil for a nil reason.
func unprocessable(reason error) *refusal {
	if reason == nil {
		return nil
	}
	return &refusal{http.StatusUnprocessableEntity, reason.Error()}
}

// ServeHTTP stores the events of a request: one CloudEvent in the binary or the structured mode, or
// several as application/cloudevents-batch+json. It answers 204 once they are committed.
//
//	401  no secret has signed the request, or its time is more than 5 minutes off
//	413  the body is too large
//	415  the request is no CloudEvent
//	422  an event can never be stored; the others of the request are
//	503  the database does not take an event now, also by a constraint or a trigger of yours
//
// By these answers a webhook sink makes a dead letter of 413 and 422, and tries the others again. A
// 503 uses up no attempt.
func (i *Inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if no := i.receive(w, r); no != nil {
		switch no.status {
		case http.StatusMethodNotAllowed:
			w.Header().Set("Allow", http.MethodPost)
		case http.StatusServiceUnavailable:
			w.Header().Set("Retry-After", "1")
		default:
			i.logRefusal(r, no)
		}
		http.Error(w, no.reason, no.status)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// logRefusal logs a refused request. What no secret has signed is logged once a minute for each
// status: anybody can send nonsense.
func (i *Inbox) logRefusal(r *http.Request, no *refusal) {
	signed := no.status == http.StatusUnsupportedMediaType || no.status == http.StatusUnprocessableEntity
	if signed || !i.refused.Lately(strconv.Itoa(no.status), time.Now()) {
		i.log.Warn().Int("status", no.status).Str("error", no.reason).Str("webhook_id", r.Header.Get("webhook-id")).Str("from", r.RemoteAddr).Msg("request_refused")
	}
}

func (i *Inbox) receive(w http.ResponseWriter, r *http.Request) *refusal {
	if r.Method != http.MethodPost {
		return &refusal{http.StatusMethodNotAllowed, "post events here"}
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, i.maxBytes))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return &refusal{http.StatusRequestEntityTooLarge, fmt.Sprintf("the body has more than %d bytes", i.maxBytes)}
	}
	if err != nil {
		return &refusal{http.StatusBadRequest, "the body could not be read"}
	}
	fingerprints, err := verify(i.secrets.Now(), r.Header, body)
	if err != nil {
		return &refusal{http.StatusUnauthorized, err.Error()}
	}
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case kind == "application/cloudevents-batch+json":
		return i.receiveBatch(r.Context(), body, fingerprints)
	case kind != "application/cloudevents+json" && !attributes.HasID(r.Header.Get):
		return &refusal{http.StatusUnsupportedMediaType, "the request is no CloudEvent: it has neither the header ce-id nor the type application/cloudevents+json"}
	}
	e, err := attributes.ParseMessage(messageOf(r.Header, body))
	if err != nil {
		return unprocessable(err)
	}
	refused, err := i.store(r.Context(), []*cloudevent.Event{e}, fingerprints...)
	if err != nil {
		return unavailable
	}
	return unprocessable(refused[0])
}

// receiveBatch stores the good events of a batch, and names the others by their index.
func (i *Inbox) receiveBatch(ctx context.Context, body []byte, fingerprints []string) *refusal {
	list, err := openList(body)
	if err != nil {
		return unprocessable(fmt.Errorf("the body is no list of CloudEvents: %w", err))
	}
	var reasons []error
	bad := 0
	refuse := func(index int, reason error) {
		bad++
		if bad <= maxReasons {
			reasons = append(reasons, fmt.Errorf("event %d: %w", index, reason))
		}
	}
	var events []*cloudevent.Event
	var indexes []int
	for index := 0; list.More(); index++ {
		var text json.RawMessage
		if err := list.Decode(&text); err != nil {
			return unprocessable(err)
		}
		if e, err := cloudevent.Parse(text); err != nil {
			refuse(index, err)
		} else {
			events = append(events, e)
			indexes = append(indexes, index)
		}
	}
	refused, err := i.store(ctx, events, fingerprints...)
	if err != nil {
		return unavailable
	}
	for n, reason := range refused {
		if reason != nil {
			refuse(indexes[n], reason)
		}
	}
	if bad > maxReasons {
		reasons = append(reasons, fmt.Errorf("and %d more", bad-maxReasons))
	}
	return unprocessable(errors.Join(reasons...))
}

// openList returns a decoder at the first element of a JSON array. A slice of all elements could
// take twenty times the memory of the body.
func openList(body []byte) (*json.Decoder, error) {
	body, err := input.Decode(body)
	if err != nil {
		return nil, err
	}
	if !json.Valid(body) { // a byte that is not UTF-8 refuses only its own event
		return nil, input.CheckJSON(body)
	}
	list := json.NewDecoder(bytes.NewReader(body))
	// Go writes an empty slice as null.
	if first, err := list.Token(); err != nil || first != json.Delim('[') && first != nil {
		return nil, errors.New("it does not begin with [")
	}
	return list, nil
}

// messageOf returns a request as a message.
func messageOf(header http.Header, body []byte) *cloudevent.Message {
	m := &cloudevent.Message{Headers: make([]cloudevent.Header, 0, len(header)), Body: body, Encoded: true}
	for name, values := range header {
		for _, value := range values {
			m.Headers = append(m.Headers, cloudevent.Header{Name: name, Value: value})
		}
	}
	return m
}
