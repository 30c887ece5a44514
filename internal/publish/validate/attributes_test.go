package validate_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish/validate"
)

func TestAttributesAreMergedAsText(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name                       string
		ofContext, ofMessage, want event.Attributes
	}{
		{"none are given", "", "", ""},
		{"null and an empty object are no attributes", "null", " {}", ""},
		{"the context's attributes are added", `{"a":"1"}`, "", `{"a":"1"}`},
		{"the message wins over the context", `{"a":"1","b":"1"}`, `{"b":"2"}`, `{"a":"1","b":"2"}`},
		{"an empty or null value deletes its name", `{"a":"1","b":"1"}`, `{"a":"","b":null,"c":"null"}`, `{"c":"null"}`},
		{"numbers and booleans become text", "", `{"a":9007199254740993,"b":true}`, `{"a":"9007199254740993","b":"true"}`},
	} {
		got, err := validate.Attributes(tc.ofContext, tc.ofMessage)
		wantError(t, tc.name, err, "")
		if got != tc.want {
			t.Errorf("attributes = %#q, want %#q: %s", got, tc.want, tc.name)
		}
	}
}

func TestAttributesMustFitIntoHeaders(t *testing.T) {
	t.Parallel()
	var largest event.Attributes
	for _, name := range "abcdefghijklmnop" {
		largest = largest.With(string(name), strings.Repeat("x", 63))
	}
	for _, tc := range []struct {
		name    string
		given   event.Attributes
		refusal string
	}{
		{"16 names in 1,024 bytes", largest, ""},
		{"one name more", largest.With("q", "x"), "has 17 names"},
		{"one byte more", largest.With("a", strings.Repeat("x", 64)), "has 1025 bytes"},
		{"broken JSON", `{"a"`, "is not JSON"},
		{"a list", `[]`, "is not a JSON object"},
		{"a repeated name", `{"a":1,"a":2}`, "a name twice"},
		{"a capital in a name", `{"Tenant":1}`, "not a valid name"},
		{"a name of CloudEvents", `{"source":1}`, "reserved name"},
		{"an object as value", `{"a":{}}`, "must be a string"},
		{"a list as value", `{"a":[]}`, "must be a string"},
		{"a line break", `{"a":"x\ny"}`, "control character"},
		{"a trailing space", `{"a":"x "}`, "ends with a space"},
	} {
		_, err := validate.Attributes("", tc.given)
		wantError(t, tc.name, err, tc.refusal)
	}
}
