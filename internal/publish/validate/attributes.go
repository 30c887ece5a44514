package validate

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/outbox/outbox/event"
)

// Within these limits, every sink can send all attributes as headers, even if each byte has to be
// percent-encoded. The SQL function events.outbox_envelope has the same rules.
const (
	maxAttributes     = 16
	maxAttributeBytes = 1024
)

// attributeName follows CloudEvents 1.0.2, "Attribute Naming Convention".
var attributeName = regexp.MustCompile(`^[a-z][a-z0-9]{0,19}$`)

// reservedAttributes are the names that CloudEvents or package cloudevent gives a meaning.
var reservedAttributes = strings.Fields(`
	specversion id source type subject time data datacontenttype dataschema outboxid aggregatetype
	aggregatekey eventversion correlationid causationid traceparent tracestate receivedsubject
	receivedcontenttype receivedaggregatekey`)

// Attributes validates the attributes of a context and of a message, and returns them as they
// are stored.
func Attributes(ofContext, ofMessage event.Attributes) (event.Attributes, error) {
	if ofContext == "" && ofMessage == "" { // Most events have none, and need no map.
		return "", nil
	}
	values := make(map[string]string)
	for _, attributes := range []event.Attributes{ofContext, ofMessage} {
		if err := readAttributes(values, attributes); err != nil {
			return "", err
		}
	}
	size := 0
	for name, value := range values {
		size += len(name) + len(value)
	}
	switch {
	case len(values) == 0:
		return "", nil
	case len(values) > maxAttributes:
		return "", fmt.Errorf("has %d names, more than %d", len(values), maxAttributes)
	case size > maxAttributeBytes:
		return "", fmt.Errorf("has %d bytes of names and values, more than %d", size, maxAttributeBytes)
	}
	object, err := json.Marshal(values)
	return event.Attributes(object), err
}

// readAttributes copies attributes into values. Numbers and booleans become text, because that is
// all that a header can carry. An empty or null value deletes its name.
func readAttributes(values map[string]string, attributes event.Attributes) error {
	if attributes == "" || attributes == "null" {
		return nil
	}
	if err := ExactJSON([]byte(attributes)); err != nil {
		return err
	}
	if !strings.HasPrefix(strings.TrimSpace(string(attributes)), "{") {
		return errors.New("is not a JSON object")
	}
	for name, raw := range attributes.All() {
		value := string(raw)
		if raw[0] == '"' {
			_ = json.Unmarshal(raw, &value) // raw is a valid JSON string
		}
		switch {
		case !attributeName.MatchString(name):
			return fmt.Errorf("%.40q is not a valid name: use up to 20 lower-case letters and digits, beginning with a letter", name)
		case slices.Contains(reservedAttributes, name):
			return fmt.Errorf("%q is a reserved name", name)
		case raw[0] == '{' || raw[0] == '[':
			return fmt.Errorf("%q must be a string, a number or a boolean", name)
		case strings.ContainsFunc(value, forbiddenInAttribute):
			return fmt.Errorf("%q contains a control character or a noncharacter", name)
		case strings.Trim(value, " ") != value: // NATS would drop the space
			return fmt.Errorf("%q begins or ends with a space", name)
		case value == "" || string(raw) == "null":
			delete(values, name)
		default:
			values[name] = value
		}
	}
	return nil
}

// forbiddenInAttribute follows CloudEvents 1.0.2, "Type System".
func forbiddenInAttribute(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Noncharacter_Code_Point)
}
