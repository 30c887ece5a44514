package jsontype

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// defect is a part of a type that does not survive the way through JSON.
type defect struct {
	path  string // such as Lines[].Price, or "" for the whole type
	t     reflect.Type
	fault fault
	// lost are the fields whose data does not survive. If it is nil, every value is affected.
	lost []Field
}

// spares reports whether v loses nothing to d, which is a defect of its own type.
func (d defect) spares(v reflect.Value) bool {
	return d.lost != nil && !slices.ContainsFunc(d.lost, func(f Field) bool {
		part, err := v.FieldByIndexErr(f.Index)
		return err == nil && !IsEmpty(part)
	})
}

// fault is a kind of defect. Its problem completes the sentence that begins with the part's name.
type fault struct{ problem, advice string }

const (
	exportFields = `export the fields, add the methods MarshalJSON and UnmarshalJSON, or use another type or Definition.WithCodec; tag a field json:"-" if subscribers do not need it`
	useProtoJSON = "use protojson, through Definition.WithCodec"
	convertText  = "convert the text to UTF-8, cut it only between characters, or use a []byte field for binary data"
)

var (
	storedEmpty    = fault{"is stored as {}", exportFields}
	omitted        = fault{"is not stored", exportFields}
	unexported     = fault{"has a json tag, but is not exported", `export it, or tag it json:"-"`}
	keyCollides    = fault{"is not stored, because another field has the same JSON name", "give each field its own name in a json tag"}
	replacesFields = fault{"is embedded, so it replaces the fields beside it", "give the embedded field a name, or give the struct its own methods MarshalJSON and UnmarshalJSON"}
	opaque         = fault{"is an opaque protobuf message, whose fields encoding/json skips", useProtoJSON}
	oneof          = fault{"is a protobuf oneof, which encoding/json cannot decode", useProtoJSON}
	unsettable     = fault{"can never be decoded, because it is an embedded pointer to an unexported type", "export that type, or embed it without the pointer"}
	invalidText    = fault{"is not valid UTF-8", convertText}
	invalidKey     = fault{"has a key that is not valid UTF-8", convertText}
	notNumber      = fault{"is not a number that JSON can hold", "use null or a string in place of NaN, an infinity or a malformed number"}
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
		return fmt.Sprintf("%s %s", d.t, d.fault.problem)
	}
	return fmt.Sprintf("%s (%s) %s", d.path, d.t, d.fault.problem)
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
	return fmt.Errorf("%s: %s", strings.Join(sentences, "; "), defects[0].fault.advice)
}
