package catalogue

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"pgregory.net/rapid"
)

type (
	inner             struct{ Deep int }
	embeddedByPointer struct{ Far, Shared string }
	tree              struct {
		Name     string
		Children []tree
		ByName   map[string]*tree
	}
	everything struct {
		Number   int
		Small    uint8 `json:"small,omitempty"`
		Float    float32
		Flag     *bool
		Quoted   int64    `json:",string"`
		Maybe    *float64 `json:",string"`
		Text     string   `json:"text,omitzero"`
		ID       uuid.UUID
		Optional *uuid.UUID `json:",omitempty"`
		Bytes    []byte
		Digest   [4]byte
		List     []string
		Omitted  []*inner `json:",omitempty"`
		Map      map[int]inner
		Struct   inner `json:",omitempty"`
		inner
		*embeddedByPointer
		Named  inner `json:"named"`
		Shared int   // hides the embedded field of the same name
		Not    int   `json:"-"`
	}
)

// TestSchemaIsTrue checks that the JSON of any value of a type conforms to the type's schema.
func TestSchemaIsTrue(t *testing.T) {
	t.Parallel()
	s := schemaOf(reflect.TypeFor[everything](), nil)
	rapid.Check(t, func(t *rapid.T) {
		value := rapid.Make[everything]().Draw(t, "value")
		if rapid.Bool().Draw(t, "embedded") {
			value.embeddedByPointer = &embeddedByPointer{"a", "b"}
		}
		text, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		var data any
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		if err := decoder.Decode(&data); err != nil {
			t.Fatal(err)
		}
		if problem := s.validate(data); problem != "" {
			t.Fatalf("%s in %s", problem, text)
		}
	})
}

// validate describes how data violates s, or returns "". An undeclared field is a violation too.
func (s *schema) validate(data any) string {
	kind := ""
	switch data := data.(type) {
	case nil:
		kind = null
	case bool:
		kind = "boolean"
	case string:
		kind = "string"
	case json.Number:
		kind = "number"
		if slices.Contains(s.Type, "integer") && !strings.ContainsAny(data.String(), ".eE") {
			kind = "integer"
		}
	case []any:
		kind = "array"
		for _, item := range data {
			if problem := s.Items.validate(item); problem != "" {
				return "[]" + problem
			}
		}
	case map[string]any:
		kind = "object"
		for _, name := range s.Required {
			if _, there := data[name]; !there {
				return "." + name + " is missing"
			}
		}
		for name, value := range data {
			of := s.Properties[name]
			if s.Values != nil {
				of = s.Values
			}
			if of == nil {
				return "." + name + " is unknown"
			}
			if problem := of.validate(value); problem != "" {
				return "." + name + problem
			}
		}
	}
	if len(s.Type) > 0 && !slices.Contains(s.Type, kind) {
		return fmt.Sprintf(" is %s, not %s", kind, s.Type)
	}
	return ""
}

type (
	level  int
	opaque struct{ of func() string }
)

func (l level) MarshalText() ([]byte, error) {
	if l == 0 {
		return nil, fmt.Errorf("no level")
	}
	return []byte("high"), nil
}

func (o opaque) MarshalJSON() ([]byte, error) { return json.Marshal(o.of()) }

func TestKinds(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		value any
		want  string
	}{
		{time.Time{}, "date-time"},
		{time.Second, "integer"},
		{uuid.UUID{}, "uuid"},
		{[]byte{}, "base64"},
		{json.RawMessage{}, "anything"},
		{json.Number(""), "number"},
		{new(big.Int), "number"},
		{level(1), "string"},
		{opaque{}, "anything"}, // its zero value panics
		{[]*int{}, "list of integer or null"},
		{map[string][]any{}, "map of list of anything or null"},
		{struct{}{}, "object"},
	} {
		if got := schemaOf(reflect.TypeOf(tt.value), nil).kind(); got != tt.want {
			t.Errorf("%T is %q, want %q", tt.value, got, tt.want)
		}
	}
}

func TestFields(t *testing.T) {
	t.Parallel()
	var lines []string
	for _, f := range schemaOf(reflect.TypeFor[tree](), nil).fields() {
		lines = append(lines, strings.TrimSpace(fmt.Sprint(f, ": ", f.kind(), " ", f.remarks())))
	}
	want := `the data: object
ByName: map of object or null can be null
Children: list of object can be null
Name: string`
	if got := strings.Join(lines, "\n"); got != want {
		t.Errorf("%s", got)
	}
}
