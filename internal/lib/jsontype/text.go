package jsontype

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// CheckText returns an error if a codec has replaced invalid UTF-8 in data by U+FFFD. text is the
// codec's output.
func CheckText(data any, text []byte) error {
	if !hasReplacement(text) {
		return nil
	}
	return refusal(replacementsIn(text).causeBehindMethod(reflect.ValueOf(data)))
}

// hasReplacement reports whether text can contain U+FFFD. Only then does the data need searching.
// The output alone does not tell the cause, because the encoder writes a real U+FFFD and an
// invalid byte alike, and because a marshaler may escape a real one.
func hasReplacement(text []byte) bool {
	return bytes.Contains(text, []byte("\ufffd")) || bytes.Contains(text, []byte(`\ufffd`)) || bytes.Contains(text, []byte(`\uFFFD`))
}

// replacements are the strings of a JSON text that contain U+FFFD.
type replacements []string

func replacementsIn(text []byte) (found replacements) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // A float64 could overflow.
	for {
		token, err := decoder.Token()
		if err != nil {
			return found
		}
		if s, ok := token.(string); ok && strings.Contains(s, "\ufffd") {
			found = append(found, s)
		}
	}
}

// cause returns the part of v whose invalid UTF-8 encoding/json has replaced.
func (r replacements) cause(v reflect.Value) []defect {
	return search(v, storedFields, func(part reflect.Value) (found []defect, descend bool) {
		switch {
		case checkOf(part.Type()).hasMethod:
			return r.causeBehindMethod(part), false
		case part.Kind() == reflect.String && !utf8.ValidString(part.String()):
			return []defect{{t: part.Type(), fault: invalidText}}, false
		case part.Kind() == reflect.Map:
			return keyDefect(part, r.cause), true
		}
		return nil, !isBytes(part)
	})
}

// causeBehindMethod is [replacements.cause] for a value with a marshaler or a codec, which can read
// any field, and can encode binary data safely. So invalid text counts only if it is in the output.
func (r replacements) causeBehindMethod(v reflect.Value) []defect {
	type pointer struct {
		t       reflect.Type
		address uintptr
	}
	seen := map[pointer]bool{}
	var inspect inspector
	inspect = func(part reflect.Value) (found []defect, descend bool) {
		if r.cameFrom(part) {
			return []defect{{t: part.Type(), fault: invalidText}}, false
		}
		switch part.Kind() {
		case reflect.Pointer: // A linked list has cycles.
			p := pointer{part.Type(), part.Pointer()}
			descend = !seen[p]
			seen[p] = true
			return nil, descend
		case reflect.Map:
			found = keyDefect(part, func(key reflect.Value) []defect { return search(key, unguardedFields, inspect) })
		}
		return found, !isBytes(part)
	}
	return search(v, unguardedFields, inspect)
}

// cameFrom reports whether v is, or is marshalled as, invalid UTF-8 that has been replaced.
func (r replacements) cameFrom(v reflect.Value) bool {
	if isBytes(v) && !utf8.Valid(v.Bytes()) && slices.Contains(r, string(bytes.Runes(v.Bytes()))) {
		return true
	}
	return v.Kind() == reflect.String && r.contain(v.String()) || r.contain(marshalledText(v))
}

// contain reports whether text is invalid, and is a part of a string after its replacement.
func (r replacements) contain(text string) bool {
	if utf8.ValidString(text) {
		return false
	}
	replaced := string([]rune(text))
	return slices.ContainsFunc(r, func(s string) bool { return strings.Contains(s, replaced) })
}

// marshalledText returns the output of the text marshaler of v, or "" if there is none.
func marshalledText(v reflect.Value) string {
	if !v.CanInterface() {
		return ""
	}
	if !v.CanAddr() {
		addressable := reflect.New(v.Type()).Elem()
		addressable.Set(v)
		v = addressable
	}
	// The encoder may never have called this method, for instance for an omitted field. A panic or
	// an error therefore means that there is no text.
	defer func() { _ = recover() }()
	var text []byte
	switch m := v.Addr().Interface().(type) {
	case encoding.TextMarshaler:
		text, _ = m.MarshalText()
	case encoding.TextAppender:
		text, _ = m.AppendText(nil)
	}
	return string(text)
}

// keyDefect returns a defect of the map m if cause finds one in a key.
func keyDefect(m reflect.Value, cause func(key reflect.Value) []defect) []defect {
	for key := range m.Seq() {
		if cause(key) != nil {
			return []defect{{t: m.Type(), fault: invalidKey}}
		}
	}
	return nil
}

func isBytes(v reflect.Value) bool {
	return v.Kind() == reflect.Slice && v.Type().Elem() == reflect.TypeFor[byte]()
}

// unguardedFields returns all fields of the struct v. It returns none if v has a lock, because
// another goroutine could be writing to them.
func unguardedFields(v reflect.Value) (fields []Field) {
	for f := range v.Type().Fields() {
		if origin := pointee(f.Type).PkgPath(); origin == "sync" || origin == "sync/atomic" {
			return nil
		}
		fields = append(fields, Field{StructField: f})
	}
	return fields
}
