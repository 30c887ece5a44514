package eventdata

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/event"
)

// samples are a value of each type that a field can have, apart from structs.
var samples = []any{
	"text", 42, 0.5, true,
	[]string{"a"},
	map[string]int{"a": 1},
	json.RawMessage(`[1]`),
	time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
}

// releases is the number of releases in which the data's fields come and go.
const releases = 4

// evolving is a field that the releases from since to until publish.
type evolving struct {
	name         string
	since, until int
	// optional says that some events lack the field, so the manual asks for a tag or a pointer.
	optional bool
	sample   any
	inner    []evolving // set in place of sample for a struct, or a collection of structs
	holder   func(reflect.Type) reflect.Type
}

func drawFields(r *rapid.T, depth int) (fields []evolving) {
	for i := range rapid.IntRange(1, 5).Draw(r, "fields") {
		f := evolving{name: fmt.Sprint("F", i), until: releases, optional: rapid.Bool().Draw(r, "optional")}
		if f.optional {
			f.since = rapid.IntRange(0, releases).Draw(r, "since")
			f.until = rapid.IntRange(f.since, releases).Draw(r, "until")
		}
		if depth > 0 && rapid.Bool().Draw(r, "nested") {
			f.inner = drawFields(r, depth-1)
			f.holder = rapid.SampledFrom([]func(reflect.Type) reflect.Type{
				func(t reflect.Type) reflect.Type { return t },
				func(t reflect.Type) reflect.Type { return reflect.MapOf(reflect.TypeFor[string](), t) },
				reflect.SliceOf,
			}).Draw(r, "holder")
		} else {
			f.sample = rapid.SampledFrom(samples).Draw(r, "sample")
		}
		fields = append(fields, f)
	}
	return fields
}

// drawStruct returns a subscriber's struct, which has some of a release's fields.
func drawStruct(r *rapid.T, fields []evolving, release int) reflect.Type {
	var declared []reflect.StructField
	for _, f := range fields {
		if release < f.since || release > f.until || rapid.IntRange(0, 3).Draw(r, "read") == 3 {
			continue
		}
		field := reflect.StructField{Name: f.name, Type: reflect.TypeOf(f.sample)}
		if f.inner != nil {
			field.Type = f.holder(drawStruct(r, f.inner, release))
		}
		if f.optional {
			field.Tag = rapid.SampledFrom([]reflect.StructTag{`json:",omitzero"`, `json:",omitempty"`, ``}).Draw(r, "tag")
		}
		if f.optional && field.Tag == "" {
			field.Type = reflect.PointerTo(field.Type)
		}
		declared = append(declared, field)
	}
	return reflect.StructOf(declared)
}

// drawData returns data that a release publishes. Any field can be zero.
func drawData(r *rapid.T, fields []evolving, release int) map[string]any {
	data := map[string]any{}
	for _, f := range fields {
		isZero := rapid.Bool().Draw(r, "zero")
		switch {
		case release < f.since || release > f.until || isZero && f.optional:
		case f.inner != nil:
			inner := drawData(r, f.inner, release)
			data[f.name] = map[reflect.Kind]any{
				reflect.Struct: inner, reflect.Map: map[string]any{"key": inner}, reflect.Slice: []any{inner},
			}[f.holder(reflect.TypeFor[struct{}]()).Kind()]
		case isZero:
			data[f.name] = reflect.Zero(reflect.TypeOf(f.sample)).Interface()
		default:
			data[f.name] = f.sample
		}
	}
	return data
}

func decodeInto(r *rapid.T, target reflect.Type, data map[string]any) (text []byte, err error) {
	text, err = json.Marshal(data)
	if err != nil {
		r.Fatal(err)
	}
	e := &event.Event{Version: rapid.IntRange(0, 1).Draw(r, "version"), Data: text}
	return text, decoderOf(target).decode(e, reflect.New(target))
}

// A subscriber of any release reads the events of any other, as in a deploy, a rollback or a
// replay.
func TestStructsGainLoseAndIgnoreFields(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		fields := drawFields(r, 2)
		for subscriber := range releases + 1 {
			target := drawStruct(r, fields, subscriber)
			for publisher := range releases + 1 {
				if text, err := decodeInto(r, target, drawData(r, fields, publisher)); err != nil {
					r.Fatalf("%s from %s: got %v, want no error", target, text, err)
				}
			}
		}
	})
}

// Without the tag, a new field passes too, unless the numbers happen to be those of a rename.
func TestANarrowStructGainsAFieldWithoutATag(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		values := rapid.SliceOfN(rapid.SampledFrom(samples), 4, 12).Draw(r, "values")
		data := map[string]any{}
		var fields []reflect.StructField
		for i, value := range values {
			data[fmt.Sprint("F", i)] = value
			fields = append(fields, reflect.StructField{Name: fmt.Sprint("F", i), Type: reflect.TypeOf(value)})
		}
		delete(data, "F0")
		read := rapid.IntRange(2, len(fields)-2).Draw(r, "read")
		if text, err := decodeInto(r, reflect.StructOf(fields[:read]), data); err != nil {
			r.Fatalf("%d fields from %s: got %v, want no error", read, text, err)
		}

		renamed := rapid.IntRange(1, len(fields)-1).Draw(r, "renamed")
		data["other"] = data[fields[renamed].Name]
		delete(data, fields[renamed].Name)
		if text, err := decodeInto(r, reflect.StructOf(fields[1:]), data); err == nil {
			r.Fatalf("all fields from %s: got no error, want one for the rename of F%d", text, renamed)
		}
	})
}
