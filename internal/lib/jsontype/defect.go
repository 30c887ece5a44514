package jsontype

import (
	"fmt"
	"reflect"
	"strings"
	"sync"

	"github.com/rs/zerolog"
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
	keyCollides    fault = "is not stored, because another field has the same JSON name"
	replacesFields fault = "is embedded, so it replaces the fields beside it"
	opaque         fault = "is an opaque protobuf message, whose fields encoding/json skips"
	undecodable    fault = "can never be decoded"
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

func describe(defects []defect) string {
	var sentences []string
	for _, d := range defects[:min(len(defects), maxNamed)] {
		sentences = append(sentences, d.String())
	}
	return strings.Join(sentences, "; ")
}

// advice names the way out for the first of the defects, which may be empty.
func advice(defects []defect) string {
	var first defect
	if len(defects) > 0 {
		first = defects[0]
	}
	switch first.fault {
	case opaque:
		return "use protojson, through Definition.WithCodec"
	case needsPointer:
		return "use a pointer to it"
	case keyCollides:
		return "give each field its own name in a json tag"
	case replacesFields:
		return "give the embedded field a name, or give the struct its own methods MarshalJSON and UnmarshalJSON"
	case undecodable:
		return "use another type, or add an UnmarshalJSON method; for a oneof, publish a new version with protojson and Definition.WithCodec"
	}
	return `export the fields, add the methods MarshalJSON and UnmarshalJSON, or use another type or Definition.WithCodec; tag a field json:"-" if subscribers do not need it`
}

// Warn logs the defects of the type, unless this process has done so before.
func (c *Check) Warn(log *zerolog.Logger, eventType string) { warn(log, eventType, c.t, c.defects) }

// warned has a [warning] for each line that was logged.
var warned sync.Map

// ForgetWarnings lets a test get the warnings of a new process.
func ForgetWarnings() { warned.Clear() }

// warning identifies a line by the type of the data and of its first defective part. The first
// alone is not enough, because unrelated events share types such as map[string]any.
type warning struct{ data, part reflect.Type }

func warn(log *zerolog.Logger, eventType string, t reflect.Type, defects []defect) {
	if len(defects) == 0 {
		return
	}
	_, repeated := warned.LoadOrStore(warning{pointee(t), defects[0].t}, true)
	if repeated {
		return
	}
	log.Warn().Str("event_type", eventType).Stringer("data_type", t).
		Str("problem", describe(defects)).Str("advice", advice(defects)).
		Msg("data_type_lossy: a part of the data does not survive encoding/json")
}
