package publish

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/input"
)

// eventInput is an event as the user described it, in a JSON line or with flags.
type eventInput struct {
	outbox.Message // has the fields that need no conversion

	AggregateID string          // a UUID or a key
	Type        string          // an alias of EventType
	Data        json.RawMessage // raw, so that numbers keep every digit
	Version     *int
}

// message converts the input to a message, and returns its invalid fields. Publishing validates the
// rest.
func (d eventInput) message() (m outbox.Message, invalid []outbox.FieldError) {
	reject := func(field, format string, args ...any) {
		invalid = append(invalid, outbox.FieldError{Field: field, Err: fmt.Errorf(format, args...)})
	}
	for _, name := range []*string{&d.AggregateType, &d.AggregateID, &d.EventType, &d.Type} {
		*name = string(input.Trim([]byte(*name)))
	}

	m = d.Message
	m.Data = d.Data

	if d.EventType == "" {
		m.EventType = d.Type
	} else if d.Type != "" && d.EventType != d.Type {
		reject("event_type", "differs from type")
	}
	for _, field := range [][2]string{{"aggregate_type", m.AggregateType}, {"aggregate_id", d.AggregateID}, {"event_type", m.EventType}} {
		if field[1] == "" {
			reject(field[0], "is missing")
		}
	}

	// As in Go and SQL, a UUID in any other form than the canonical one is a key.
	m.AggregateID = event.AggregateID(d.AggregateType, d.AggregateID)
	if !strings.EqualFold(d.AggregateID, m.AggregateID.String()) {
		m.AggregateID = uuid.Nil
		m.AggregateKey = d.AggregateID
	}
	if d.Data == nil {
		reject("data", "is missing (for an event without data, write null)")
	} else if err := input.CheckJSON(d.Data); err != nil {
		reject("data", "is not JSON: %w", err)
	}
	if d.Version != nil {
		m.Version = *d.Version
		if m.Version < 1 {
			reject("version", "%d is less than 1", m.Version)
		}
	} else if problem := envelopeProblem(d.Data); problem != "" {
		reject("data", "%s, or add a version if you mean it", problem)
	}
	return m, invalid
}

// envelopeProblem returns a complaint if data looks like a complete event envelope, which
// publishing would wrap in a second one. Otherwise it returns "". Data can have that shape by
// chance, so an explicit version skips this check.
func envelopeProblem(data []byte) string {
	_, err := event.ParseEnvelope(data)
	misspelling := event.Misspelt(data)
	if err != nil && misspelling == "" {
		return ""
	}
	var members map[string]json.RawMessage
	if err := json.Unmarshal(data, &members); err != nil {
		return ""
	}
	delete(members, "metadata")
	switch {
	case len(members) != 2:
		return ""
	case misspelling != "":
		return "seems to be a whole envelope (" + misspelling + `): give only what is in its "data"`
	}
	return `is a whole envelope: give only what is in its "data"`
}

// fieldErrorsText joins the errors of the message at index. name translates a field name to the
// user's spelling, such as a flag.
func fieldErrorsText(fields []outbox.FieldError, index int, name func(field string) string) string {
	var texts []string
	for _, f := range fields {
		if f.Index == index {
			texts = append(texts, name(f.Field)+" "+f.Err.Error())
		}
	}
	return strings.Join(texts, "; ")
}
