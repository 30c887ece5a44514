package cloudevent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// Event is a CloudEvent received from another service. Only ID, Source and Type are required.
type Event struct {
	// ID and Source together identify the event.
	ID, Source string
	Type       string
	// Subject is the aggregate id if the sender is an outbox.
	Subject string
	// Time is zero if the event has no time.
	Time time.Time
	Data json.RawMessage

	// These are the extensions that an outbox sends. Other producers usually omit them.
	AggregateType                                       string
	Version                                             int
	CorrelationID, CausationID, TraceParent, TraceState string

	// Binary is true if the data is raw bytes. Data then holds them as a JSON string in base64.
	Binary bool `json:",omitempty"`
	// Attributes holds the JSON values of all other attributes, such as dataschema and extensions.
	// It also keeps the original text of the time, unless an outbox would format it identically.
	// specversion and datacontenttype are omitted if they have their default values.
	Attributes map[string]json.RawMessage `json:",omitempty"`
	// Message is the message that carried the event, or nil.
	Message *Message `json:"-"`
}

// attributes are the JSON values of an event's attributes, by name.
type attributes map[string]json.RawMessage

// Parse reads an event in the structured mode: one JSON object.
func Parse(body []byte) (*Event, error) {
	body, err := readJSON(body)
	if err != nil {
		return nil, fmt.Errorf("the body is not a valid JSON CloudEvent: %w", err)
	}
	if bytes.TrimSpace(body)[0] != '{' {
		return nil, errors.New("the body is not a valid JSON CloudEvent: it is not an object")
	}
	a := make(attributes)
	for name, value := range event.Attributes(body).All() {
		if err := a.add(name, value); err != nil {
			return nil, err
		}
	}
	data, binary, err := a.takeData()
	if err != nil {
		return nil, err
	}
	return a.toEvent("", data, binary)
}

// add adds an attribute. It rejects a second, different value for the same name, because either
// could be the one that the sender meant.
func (a attributes) add(name string, value json.RawMessage) error {
	if strings.ContainsRune(name, utf8.RuneError) {
		return errors.New("the name of an attribute is not valid Unicode")
	}
	if earlier, twice := a[name]; twice && !bytes.Equal(earlier, value) {
		return fmt.Errorf("the CloudEvent has two values for %q", sanitise.FieldName(name))
	}
	a[name] = value
	return nil
}

// toEvent moves the known attributes into the fields of an Event, and leaves the rest in
// Event.Attributes. prefix is the header prefix with which errors name an attribute.
func (a attributes) toEvent(prefix string, data json.RawMessage, binary bool) (*Event, error) {
	for name, value := range a {
		if isNull(value) { // null means absent (CloudEvents JSON format, section 2.2)
			delete(a, name)
		}
	}

	var errs []error
	take := func(name string) string {
		value := a[name]
		delete(a, name)
		text := textOf(value)
		if lostSurrogate(value, text) {
			errs = append(errs, fmt.Errorf(`%s contains half of a surrogate pair (\ud800 to \udfff)`, name))
		}
		return text
	}
	takeRequired := func(name string) string {
		text := take(name)
		if text == "" {
			errs = append(errs, fmt.Errorf("the CloudEvent has no %s%s", prefix, name))
		}
		return text
	}

	e := &Event{
		ID:            takeRequired("id"),
		Source:        takeRequired("source"),
		Type:          takeRequired("type"),
		Subject:       take("subject"),
		AggregateType: take("aggregatetype"),
		CorrelationID: take("correlationid"),
		CausationID:   take("causationid"),
		TraceParent:   take("traceparent"),
		TraceState:    take("tracestate"),
		Data:          data,
		Binary:        binary,
	}

	if text := textOf(a["time"]); text != "" {
		var err error
		e.Time, err = parseTime(text)
		if err != nil {
			errs = append(errs, fmt.Errorf("%stime is not an RFC 3339 timestamp", prefix))
		}
		if !e.Time.IsZero() && text == e.Time.UTC().Format(timeLayout) {
			delete(a, "time")
		}
	}
	// Other producers use eventversion for values such as "1.0", which stay in Attributes.
	if version, err := strconv.Atoi(textOf(a["eventversion"])); err == nil && version > 0 {
		e.Version = version
		delete(a, "eventversion")
	}
	if textOf(a["specversion"]) == "1.0" {
		delete(a, "specversion")
	}
	if !binary && textOf(a["datacontenttype"]) == jsonType {
		delete(a, "datacontenttype")
	}
	if len(a) > 0 {
		e.Attributes = a
	}

	if errs != nil {
		return nil, errors.Join(errs...)
	}
	return e, nil
}

// parseTime parses RFC 3339, including the forms that package time rejects: lower-case letters, a
// space for the T, and a leap second. A leap second becomes the next second, as in PostgreSQL. The
// shorter offsets of ISO 8601 are accepted too.
func parseTime(text string) (t time.Time, err error) {
	const seconds = len("2006-01-02T15:04")
	text = strings.Replace(strings.ToUpper(text), " ", "T", 1)
	var leap time.Duration
	if len(text) > seconds && strings.HasPrefix(text[seconds:], ":60") {
		text = text[:seconds] + ":59" + text[seconds+len(":60"):]
		leap = time.Second
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07"} {
		t, err = time.Parse(layout, text)
		if err == nil {
			break
		}
	}
	return t.Add(leap), err
}

func isNull(value json.RawMessage) bool { return value == nil || string(value) == "null" }

func isNested(value json.RawMessage) bool { return value[0] == '{' || value[0] == '[' }

// textOf unquotes a JSON string. It returns any other JSON value verbatim.
func textOf(value json.RawMessage) string {
	if len(value) < 2 || value[0] != '"' {
		return string(value)
	}
	return jsonscan.Unquote(value)
}

// lostSurrogate reports whether decoding value into text lost an unpaired surrogate. encoding/json
// silently replaces it with U+FFFD, so text then has more of those than value.
func lostSurrogate(value json.RawMessage, text string) bool {
	read := strings.Count(text, "\ufffd")
	if read == 0 {
		return false
	}
	written := strings.ToLower(strings.ReplaceAll(string(value), `\\`, ""))
	return read > strings.Count(written, "\ufffd")+strings.Count(written, `\ufffd`)
}
