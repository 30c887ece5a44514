package cloudevent

import (
	"encoding/json"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/outbox/outbox/event"
)

// alwaysFits is a length of the attributes' JSON text, in bytes, that is too short to exceed any
// limit on headers. The shortest attribute takes six bytes.
const alwaysFits = 6 * maxRelayedHeaders

// CheckAttributes returns an error if [Append] would omit or alter one of the publisher's
// attributes. Only a plain INSERT can store such an attribute. A sink must return the error instead
// of sending the event. The error names the attribute, but does not quote its value.
//
// A received event always passes, because nobody in this service can correct its attributes.
func CheckAttributes(e *event.Event) error {
	if !hasOwnAttributes(e) {
		return nil
	}
	for name, value := range e.Metadata.Attributes.All() {
		if problem := problemOf(e, name, value); problem != "" {
			return unsendable(name, problem)
		}
	}
	return nil
}

// CheckAttributes is like the function [CheckAttributes], for [Headers.Each].
func (h *Headers) CheckAttributes(e *event.Event) error {
	if !hasOwnAttributes(e) {
		return nil
	}
	if err := CheckAttributes(e); err != nil {
		return err
	}
	if len(e.Metadata.Attributes) <= alwaysFits {
		return nil
	}
	omitted := h.eachRelayed(e.Metadata.Attributes, e.OwnKey(), func(string, string) {})
	if omitted != "" {
		return unsendable(omitted, fmt.Sprintf("the binary format has room for %d attributes, with %d bytes together and %d for a header's name",
			maxRelayedHeaders, maxRelayedBytes, maxAMQPShortString))
	}
	return nil
}

func hasOwnAttributes(e *event.Event) bool {
	return e.Metadata.Attributes != "" && e.Metadata.Source == ""
}

// problemOf returns why an attribute of e would not arrive as it is, or "".
func problemOf(e *event.Event, name string, value json.RawMessage) string {
	switch {
	case isNull(value), string(value) == `""`: // Both mean that the attribute is absent.
	case !isValidName(name):
		return "a name has only lower-case ASCII letters and digits"
	case (slices.Contains(reservedNames, name) || relayNames[name] != "") && !repeatsField(e, name, textOf(value)):
		return "the name is reserved"
	case isNested(value):
		return "a value is a string, a number or a boolean"
	case !utf8.Valid(value):
		return "the value is not valid UTF-8"
	}
	return ""
}

// repeatsField reports whether the message of e has this attribute and value anyway.
func repeatsField(e *event.Event, name, text string) bool {
	sent := make(map[string]string)
	sent["datacontenttype"], _ = Body(e)
	bare := NewHeaders("")
	bare.Each("", e, func(name, value string) { sent[name] = value })
	return sent[name] == text
}

func unsendable(name, problem string) error {
	return fmt.Errorf("the attribute %.40q cannot be sent: %s; correct metadata.cloudevent in the event's payload, and its publisher", name, problem)
}
