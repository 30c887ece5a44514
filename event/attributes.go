package event

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"strings"

	"github.com/outbox/outbox/internal/lib/jsonscan"
)

// Attributes holds the attributes of an event as the text of a JSON object, or is empty. It is not
// a map, so that [Metadata] can be compared with ==.
type Attributes string

// Get returns an attribute, such as "tenant", or "" if there is none. A value that is not a string
// is returned as JSON.
func (a Attributes) Get(name string) string {
	for n, value := range a.All() {
		if n != name {
			continue
		}
		if value[0] == '"' {
			return jsonscan.Unquote(value)
		}
		return string(value)
	}
	return ""
}

// With returns a copy of a in which name has the given value. If a is neither empty nor a JSON
// object, With returns a unchanged, and publishing reports the mistake.
func (a Attributes) With(name, value string) Attributes {
	isObject := strings.HasPrefix(strings.TrimSpace(string(a)), "{") && json.Valid([]byte(a))
	if a != "" && a != "null" && !isObject {
		return a
	}
	object := []byte("{")
	for n, v := range a.All() {
		if n != name {
			object = fmt.Appendf(object, "%s:%s,", quote(n), v)
		}
	}
	return Attributes(fmt.Appendf(object, "%s:%s}", quote(name), quote(value)))
}

// quote returns text as a JSON string. It keeps invalid UTF-8 for publishing to reject, whereas
// encoding/json would silently replace it.
func quote(text string) []byte {
	quoted := []byte{'"'}
	for _, c := range []byte(text) {
		if c < ' ' || c == '"' || c == '\\' {
			quoted = fmt.Appendf(quoted, `\u%04x`, c)
		} else {
			quoted = append(quoted, c)
		}
	}
	return append(quoted, '"')
}

// All yields the decoded name and the raw JSON value of each attribute.
func (a Attributes) All() iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		for name, value := range jsonscan.Members([]byte(a)) {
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
