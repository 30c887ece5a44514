package jsontype

import (
	"fmt"
	"reflect"
	"strings"
)

// defect is a part of a type that does not survive the way through JSON.
type defect struct {
	path  string // such as Lines[].Price, or "" for the whole type
	t     reflect.Type
	fault fault
}

// fault completes the sentence that begins with the name of a defective part.
type fault string

const (
	storedEmpty    fault = "is stored as {}"
	needsPointer   fault = "is stored as {}, because its marshaler has a pointer receiver"
	omitted        fault = "is not stored"
	unexported     fault = "has a json tag, but is not exported"
	keyCollides    fault = "is not stored, because another field has the same JSON name"
	replacesFields fault = "is embedded, so it replaces the fields beside it"
	opaque         fault = "is an opaque protobuf message, whose fields encoding/json skips"
	undecodable    fault = "can never be decoded"
	unsettable     fault = "can never be decoded, because it is an embedded pointer to an unexported type"
	invalidText    fault = "is not valid UTF-8"
	invalidKey     fault = "has a key that is not valid UTF-8"
	notNumber      fault = "is not a number that JSON can hold"
)

// element stands in a path for any index or map key, because keys are payload.
const element = "[]"

func join(path, rest string) string {
	if path == "" || rest == "" || strings.HasPrefix(rest, element) {
		return path + rest
	}
	return path + "." + rest
}

// under returns d as a defect of a type that has the type of d at path.
func (d defect) under(path string) defect {
	d.path = join(path, d.path)
	return d
}

func (d defect) String() string {
	if d.path == "" {
		return fmt.Sprintf("%s %s", d.t, d.fault)
	}
	return fmt.Sprintf("%s (%s) %s", d.path, d.t, d.fault)
}

// maxNamed limits the defects that one message names.
const maxNamed = 10

// refusal returns an error that names the defects and the way out for the first of them. It returns
// nil if there are none.
func refusal(defects []defect) error {
	if len(defects) == 0 {
		return nil
	}
	var sentences []string
	for _, d := range defects[:min(len(defects), maxNamed)] {
		sentences = append(sentences, d.String())
	}
	return fmt.Errorf("%s: %s", strings.Join(sentences, "; "), defects[0].fault.advice())
}

func (f fault) advice() string {
	switch f {
	case opaque:
		return "use protojson, through Definition.WithCodec"
	case needsPointer:
		return "use a pointer to it"
	case unexported:
		return `export it, or tag it json:"-"`
	case keyCollides:
		return "give each field its own name in a json tag"
	case replacesFields:
		return "give the embedded field a name, or give the struct its own methods MarshalJSON and UnmarshalJSON"
	case undecodable:
		return `use another type, add an UnmarshalJSON method, or tag the field json:"-"; a protobuf oneof needs protojson and Definition.WithCodec`
	case unsettable:
		return "export that type, or embed it without the pointer"
	case invalidText, invalidKey:
		return "convert the text to UTF-8, cut it only between characters, or use a []byte field for binary data"
	case notNumber:
		return "use null or a string in place of NaN, an infinity or a malformed number"
	}
	return `export the fields, add the methods MarshalJSON and UnmarshalJSON, or use another type or Definition.WithCodec; tag a field json:"-" if subscribers do not need it`
}
