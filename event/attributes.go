package event

import (
	"cmp"
	"encoding/json"
	"iter"
)

// Attributes holds attributes of a CloudEvent as the text of a JSON object, or is empty. It is not
// a map, so that [Metadata] can be compared with ==.
type Attributes string

// Get returns an attribute, such as "subject", or "" if there is none. A value that is not a string
// is returned as JSON.
func (a Attributes) Get(name string) string {
	for n, value := range a.All() {
		if n != name {
			continue
		}
		if value[0] == '"' {
			return unquote(value)
		}
		return string(value)
	}
	return ""
}

// All yields the decoded name and the raw JSON value of each attribute.
func (a Attributes) All() iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		for name, value := range members([]byte(a)) {
			if !yield(string(name[1:len(name)-1]), value) {
				return
			}
		}
	}
}

// MarshalJSON returns the JSON object, or null if a is empty.
func (a Attributes) MarshalJSON() ([]byte, error) { return []byte(cmp.Or(a, "null")), nil }

// UnmarshalJSON accepts a JSON object. Any other value leaves a empty, as in [ParseEnvelope].
func (a *Attributes) UnmarshalJSON(value []byte) error {
	*a = parseAttributes(value)
	return nil
}

func parseAttributes(value []byte) Attributes {
	if len(value) == 0 || value[0] != '{' {
		return ""
	}
	return Attributes(value)
}
