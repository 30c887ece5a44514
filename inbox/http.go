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

// binaryHeaders names the HTTP headers that carry attributes in the CloudEvents binary mode.
var binaryHeaders = cloudevent.NewHeaders("ce-")

// rejection is the status and body of an error response.
type rejection struct {
	status int
	reason string
}

// maxReasons is the maximum number of refused events that the response to a batch lists.
const maxReasons = 100

// databaseUnavailable hides the cause from the sender. The cause is logged instead.
var databaseUnavailable = &rejection{http.StatusServiceUnavailable, "the database cannot store events at the moment"}

// noSecret is temporary, so that senders keep their events until the inbox is configured.
var noSecret = &rejection{
	http.StatusServiceUnavailable,
	"the inbox has no secret: set Secrets in its inbox.Config, or CallersAuthenticated if the program authenticates callers itself",
}

// unprocessable returns a permanent rejection (422), or nil if reason is nil.
func unprocessable(reason error) *rejection {
	if reason == nil {
		return nil
	}
	return &rejection{http.StatusUnprocessableEntity, reason.Error()}
}

// ServeHTTP stores the events of a POST request: one CloudEvent in the binary or the structured
// mode, or several as application/cloudevents-batch+json. It responds with 204 once they are
// committed. It responds with 422 if an event can never be stored, and with 503 if the database
// cannot store it at the moment or the inbox lacks its [Config].Secrets. The manual lists the main
// error responses, and what a webhook sink does after each:
// https://github.com/outbox/outbox/blob/main/docs/inbox.md#in-go-over-http
func (i *Inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if rejected := i.receive(w, r); rejected != nil {
		switch rejected.status {
		case http.StatusMethodNotAllowed:
			w.Header().Set("Allow", http.MethodPost)
		case http.StatusServiceUnavailable:
			w.Header().Set("Retry-After", "1")
		default:
			i.logRejection(r, rejected)
		}
		http.Error(w, rejected.reason, rejected.status)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// logRejection logs a rejected request. Rejections of unauthenticated requests are logged only once
// a minute for each status, because anyone could flood the log with them.
func (i *Inbox) logRejection(r *http.Request, rejected *rejection) {
	authenticated := rejected.status == http.StatusUnsupportedMediaType ||
		rejected.status == http.StatusUnprocessableEntity
	if !authenticated && i.loggedStatuses.Lately(strconv.Itoa(rejected.status), time.Now()) {
		return
	}
	i.log.Warn().
		Int("status", rejected.status).
		Str("error", rejected.reason).
		Str("webhook_id", r.Header.Get("webhook-id")).
		Str("from", r.RemoteAddr).
		Msg("request_refused")
}

// receive authenticates and parses a request, and stores its events. It returns nil on success.
func (i *Inbox) receive(w http.ResponseWriter, r *http.Request) *rejection {
	if r.Method != http.MethodPost {
		return &rejection{http.StatusMethodNotAllowed, "post events here"}
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, i.maxBytes))
	if !i.authenticates { // after the body, or the sender could see a reset instead of the response
		i.logNoSecret.Do(func() { i.logRejection(r, noSecret) })
		return noSecret
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return &rejection{http.StatusRequestEntityTooLarge, fmt.Sprintf("the body has more than %d bytes", i.maxBytes)}
	}
	if err != nil {
		return &rejection{http.StatusBadRequest, "the body could not be read"}
	}

	fingerprints, err := verify(i.secrets.Now(), r.Header, body)
	if err != nil {
		return &rejection{http.StatusUnauthorized, err.Error()}
	}

	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case mediaType == "application/cloudevents-batch+json":
		return i.receiveBatch(r.Context(), body, fingerprints)
	case mediaType != "application/cloudevents+json" && !binaryHeaders.HasID(r.Header.Get):
		return &rejection{http.StatusUnsupportedMediaType, "the request is not a CloudEvent: it has neither the header ce-id nor the type application/cloudevents+json"}
	}
	e, err := binaryHeaders.ParseMessage(requestMessage(r.Header, body))
	if err != nil {
		return unprocessable(err)
	}

	refused, err := i.store(r.Context(), []*cloudevent.Event{e}, fingerprints...)
	if err != nil {
		return databaseUnavailable
	}
	return unprocessable(refused[0])
}

// receiveBatch stores the valid events of a batch. The rejection lists the others by index.
func (i *Inbox) receiveBatch(ctx context.Context, body []byte, fingerprints []string) *rejection {
	list, err := openJSONArray(body)
	if err != nil {
		return unprocessable(fmt.Errorf("the body is not a JSON array of CloudEvents: %w", err))
	}

	var reasons []error
	refusedCount := 0
	refuse := func(index int, reason error) {
		refusedCount++
		if refusedCount <= maxReasons {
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
		return databaseUnavailable
	}
	for n, reason := range refused {
		if reason != nil {
			refuse(indexes[n], reason)
		}
	}
	if refusedCount > maxReasons {
		reasons = append(reasons, fmt.Errorf("and %d more", refusedCount-maxReasons))
	}
	return unprocessable(errors.Join(reasons...))
}

// openJSONArray returns a decoder positioned at the first element of a JSON array. The caller
// streams the elements, because a slice of them could take twenty times the memory of the body.
func openJSONArray(body []byte) (*json.Decoder, error) {
	body, err := input.Decode(body)
	if err != nil {
		return nil, err
	}
	// json.Valid accepts invalid UTF-8, so a bad byte fails only the event that contains it.
	if !json.Valid(body) {
		return nil, input.CheckJSON(body)
	}
	list := json.NewDecoder(bytes.NewReader(body))
	// Accept null, which is how Go marshals a nil slice.
	if first, err := list.Token(); err != nil || first != json.Delim('[') && first != nil {
		return nil, errors.New("it does not begin with [")
	}
	return list, nil
}

// requestMessage converts an HTTP request to the form that package cloudevent parses.
func requestMessage(header http.Header, body []byte) *cloudevent.Message {
	m := &cloudevent.Message{Headers: make([]cloudevent.Header, 0, len(header)), Body: body, Encoded: true}
	for name, values := range header {
		for _, value := range values {
			m.Headers = append(m.Headers, cloudevent.Header{Name: name, Value: value})
		}
	}
	return m
}
