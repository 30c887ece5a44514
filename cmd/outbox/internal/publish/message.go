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

// description describes an event: by the fields of a line, or by flags.
type description struct {
	AggregateType string
	AggregateID   string
	EventType     string
	Type          string          // the same as EventType
	Data          json.RawMessage // raw, so that numbers keep every digit
	Version       *int
	CorrelationID string
	CausationID   string
}

// message returns the message, and what is wrong with the description. The outbox checks the rest.
func (d description) message(warn func(string)) (m outbox.Message, wrong []outbox.FieldError) {
	refuse := func(field, format string, args ...any) {
		wrong = append(wrong, outbox.FieldError{Field: field, Err: fmt.Errorf(format, args...)})
	}
	for _, name := range []*string{&d.AggregateType, &d.AggregateID, &d.EventType, &d.Type} {
		*name = string(input.Trim([]byte(*name)))
	}
	m = outbox.Message{AggregateType: d.AggregateType, EventType: d.EventType, Data: d.Data, CorrelationID: d.CorrelationID, CausationID: d.CausationID}
	if d.EventType == "" {
		m.EventType = d.Type
	} else if d.Type != "" && d.EventType != d.Type {
		refuse("event_type", "differs from type")
	}
	for _, field := range [][2]string{{"aggregate_type", m.AggregateType}, {"aggregate_id", d.AggregateID}, {"event_type", m.EventType}} {
		if field[1] == "" {
			refuse(field[0], "is missing")
		}
	}
	m.AggregateID, m.AggregateKey = idOrKey(d.AggregateID, warn)
	if d.Data == nil {
		refuse("data", "is missing (for an event without data, write null)")
	} else if err := input.CheckJSON(d.Data); err != nil {
		refuse("data", "is not JSON: %w", err)
	}
	if d.Version != nil {
		m.Version = *d.Version
		if m.Version < 1 {
			refuse("version", "%d is less than 1", m.Version)
		}
	} else if problem := wholeEnvelope(d.Data); problem != "" {
		refuse("data", "%s, or add a version if you mean it", problem)
	}
	return m, wrong
}

// idOrKey reads an aggregate id. A UUID in braces or without dashes stays a UUID for compatibility,
// although [event.AggregateID] hashes it as a key.
func idOrKey(text string, warn func(string)) (id uuid.UUID, key string) {
	if uuid.Validate(text) != nil { // Parse takes any two characters for braces
		return id, text
	}
	id = uuid.MustParse(text)
	if !strings.EqualFold(text, id.String()) {
		warn(fmt.Sprintf("the aggregate id %s is read as the UUID %s, but SQL and Go read this form as a key of another aggregate: "+
			"write the UUID with dashes, or for the key the result of events.aggregate_id", text, id))
	}
	return id, ""
}

// wholeEnvelope returns what is wrong with data that looks like a whole envelope, since publishing
// would put it into another one. A document can look like that by chance: a version skips this.
func wholeEnvelope(data []byte) string {
	_, err := event.ParseEnvelope(data)
	slip := event.Misspelt(data)
	var members map[string]json.RawMessage
	if err != nil && slip == "" || json.Unmarshal(data, &members) != nil {
		return ""
	}
	delete(members, "metadata")
	switch {
	case len(members) != 2:
		return ""
	case slip != "":
		return "seems to be a whole envelope (" + slip + `): give only what is in its "data"`
	}
	return `is a whole envelope: give only what is in its "data"`
}

// problems returns everything that is wrong with one message of a batch. name returns what the user
// calls a field.
func problems(fields []outbox.FieldError, index int, name func(field string) string) string {
	var texts []string
	for _, f := range fields {
		if f.Index == index {
			texts = append(texts, name(f.Field)+" "+f.Err.Error())
		}
	}
	return strings.Join(texts, "; ")
}
