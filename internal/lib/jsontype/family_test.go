package jsontype

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

type (
	Money  struct{ cents int }
	Amount struct{ Cents int }
	amount struct{ Cents int }
	Fee    struct{ Cents int }
	Tagged struct {
		Value int `json:"Cents"`
	}
	Tree struct {
		Value    int
		Children []*Tree
	}

	// Opaque has the fields that protoc-gen-go generates for the opaque API.
	Opaque struct {
		cents    int `protobuf:"varint,1,opt,name=cents"`
		HookData struct{}
		Presence [1]uint32
	}
	opaqueChoice struct {
		choice fmt.Stringer `protobuf_oneof:"choice"`
	}

	writeOnly struct{ cents int }
	readOnly  struct{ cents int }
	appended  struct{ cents int }

	// These have methods with pointer receivers. Without its method, each would store no 42.
	priced struct {
		Currency string
		cents    int
	}
	level int
	// outranked has a marshaler of either kind. The one that encoding/json prefers needs a pointer.
	outranked struct{ cents int }

	// Document has a method with the name of a marshaler, but another signature.
	Document struct{ Cents int }
)

func (p *priced) MarshalJSON() ([]byte, error)    { return json.Marshal(p.cents) }
func (p *priced) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, &p.cents) }
func (l *level) MarshalText() ([]byte, error)     { return fmt.Append(nil, 41+int(*l)), nil }
func (l *level) UnmarshalText([]byte) error       { *l = 1; return nil }
func (o *outranked) MarshalJSON() ([]byte, error) { return json.Marshal(o.cents) }
func (outranked) MarshalText() ([]byte, error)    { return []byte("hidden"), nil }
func (*Document) AppendText(string)               {}

func (w writeOnly) MarshalJSON() ([]byte, error)       { return json.Marshal(w.cents) }
func (r *readOnly) UnmarshalJSON(text []byte) error    { return json.Unmarshal(text, &r.cents) }
func (a appended) AppendText(b []byte) ([]byte, error) { return fmt.Append(b, a.cents), nil }

// sample is a value whose only data is the number 42, apart from the text "kept" in its wrappers.
type sample struct {
	name  string
	value reflect.Value
	text  string // JSON from which the value could be decoded, or "" if its type is dynamic
}

func leaf[T any](value T, text string) sample {
	// The value keeps its static type, even if that is an interface.
	return sample{reflect.TypeFor[T]().String(), reflect.ValueOf(&value).Elem(), text}
}

func counter() *atomic.Int64 {
	var n atomic.Int64
	n.Store(42)
	return &n
}

// taggedPrivate returns a struct with the tag on its private field cents. It is built by
// reflection, because go vet rejects its declaration.
func taggedPrivate(tag reflect.StructTag) sample {
	value := reflect.ValueOf(struct {
		Note  string
		cents int
	}{"kept", 42})
	fields := slices.Collect(value.Type().Fields())
	fields[1].Tag = tag
	tagged := reflect.New(reflect.StructOf(fields)).Elem()
	tagged.Set(value.Convert(tagged.Type()))
	return sample{tagged.Type().String(), tagged, `{"Note":"kept","cents":42}`}
}

const cents = `{"Cents":42}`

var leaves = []sample{
	leaf(42, `42`),
	leaf(Amount{42}, cents),
	leaf(Money{42}, cents),
	leaf(Tree{Children: []*Tree{{Value: 42}}}, `{"Children":[{"Value":42}]}`),
	leaf(time.Date(2042, 1, 1, 0, 0, 0, 0, time.UTC), `"2042-01-01T00:00:00Z"`),
	leaf(netip.MustParseAddr("10.0.0.42"), `"10.0.0.42"`),
	leaf(json.RawMessage(`42`), `42`),
	leaf(counter(), `42`),
	leaf(writeOnly{42}, `42`),
	leaf(readOnly{42}, `42`),
	leaf(appended{42}, `"42"`),
	leaf(struct {
		Document
		Note string
	}{Document{42}, "kept"}, `{"Cents":42,"Note":"kept"}`),
	leaf(errors.New("42"), `"42"`),
	leaf[fmt.Stringer](time.Month(42), `42`),
	leaf(complex(42, 0), `42`),
	leaf(map[int]bool{42: true}, `{"42":true}`),
	leaf(map[float64]bool{42: true}, `{"42":true}`),
	leaf(map[any]bool{"42": true}, `{"42":true}`),
	leaf(map[Amount]bool{{42}: true}, `{"42":true}`),
	leaf(map[netip.Addr]bool{netip.MustParseAddr("10.0.0.42"): true}, `{"10.0.0.42":true}`),
	taggedPrivate(`json:"cents"`),
	taggedPrivate(`json:",omitempty"`),
	leaf(dynamicMessage{map[int]int{1: 42}}, cents),
	leaf(handWritten{42}, cents),
	leaf(Opaque{cents: 42}, cents),
	leaf(opaqueChoice{time.Month(42)}, `{"choice":42}`),
	leaf(struct{ *Opaque }{&Opaque{cents: 42}}, cents),
	leaf(struct{ amount }{amount{42}}, cents),
	leaf(struct{ *amount }{&amount{42}}, cents),
	leaf(struct{ *Amount }{&Amount{42}}, cents),
	leaf(struct{ Money }{Money{42}}, cents),
	leaf(struct {
		Money
		Note string
	}{Money{42}, "kept"}, `{"Cents":42,"Note":"kept"}`),
	leaf(struct {
		Amount
		Fee
	}{Fee: Fee{42}}, cents),
	leaf(struct {
		Amount
		Fee
		Note string
	}{Fee: Fee{42}, Note: "kept"}, `{"Cents":42,"Note":"kept"}`),
	leaf(struct {
		Amount
		Tagged
	}{Tagged: Tagged{42}}, cents),
	leaf(struct {
		Amount
		Cents int
	}{Cents: 42}, cents),
	leaf(&struct {
		Lock  sync.Mutex
		cents int
	}{cents: 42}, cents),
	leaf(&struct {
		sync.RWMutex
		Cents int
	}{Cents: 42}, cents),
}

// byPointerOnly are stored whole only if their marshalers are called through pointers.
var byPointerOnly = []sample{
	leaf(*big.NewInt(42), `42`),
	leaf(priced{cents: 42}, `42`),
	leaf(struct{ priced }{priced{cents: 42}}, `42`),
	leaf(level(1), `"42"`),
	leaf(map[level]bool{1: true}, `{"42":true}`),
	leaf(outranked{42}, `42`),
}

// wrappers returns s inside each kind of container.
func wrappers(s sample) (list []sample) {
	t := s.value.Type()
	add := func(name, format string, outer reflect.Type, fill func(reflect.Value)) {
		wrapped := sample{name: name + " " + s.name, value: reflect.New(outer).Elem()}
		fill(wrapped.value)
		if format != "" && s.text != "" {
			wrapped.text = fmt.Sprintf(format, s.text)
		}
		list = append(list, wrapped)
	}
	kept := reflect.ValueOf("kept")
	fields := []reflect.StructField{{Name: "Part", Type: t}, {Name: "Note", Type: kept.Type()}}

	add("pointer to", `%s`, reflect.PointerTo(t), func(v reflect.Value) { v.Set(s.value.Addr()) })
	add("slice of", `[%s]`, reflect.SliceOf(t), func(v reflect.Value) { v.Set(reflect.Append(v, s.value)) })
	add("array of", `[%s]`, reflect.ArrayOf(1, t), func(v reflect.Value) { v.Index(0).Set(s.value) })
	add("any with", "", reflect.TypeFor[any](), func(v reflect.Value) { v.Set(s.value) })
	add("struct of only", `{"Part":%s}`, reflect.StructOf(fields[:1]), func(v reflect.Value) { v.Field(0).Set(s.value) })
	add("struct of a note and", `{"Part":%s,"Note":"kept"}`, reflect.StructOf(fields), func(v reflect.Value) {
		v.Field(0).Set(s.value)
		v.Field(1).Set(kept)
	})
	add("map of", `{"kept":%s}`, reflect.MapOf(kept.Type(), t), func(v reflect.Value) {
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(kept, s.value)
	})
	return list
}

// family returns each leaf inside every sequence of up to three containers.
func family(inner []sample) (all []sample) {
	for range 3 {
		all = append(all, inner...)
		var outer []sample
		for _, s := range inner {
			outer = append(outer, wrappers(s)...)
		}
		inner = outer
	}
	return append(all, inner...)
}

// marshalError returns the error of [Marshal].
func marshalError(data any) error {
	_, err := Marshal(data)
	return err
}

func TestMarshalAgreesWithEncodingJSON(t *testing.T) {
	for _, s := range family(leaves) {
		data := s.value.Interface()
		encoded, err := json.Marshal(data)
		lost := err != nil || !strings.Contains(string(encoded), "42")
		got, err := Marshal(data)
		if lost != (err != nil) || !lost && string(got) != string(encoded) {
			t.Fatalf("%s is stored as %s: got %s and the error %v, want an error: %t", s.name, encoded, got, err, lost)
		}
	}
}

func TestAMarshalerWithAPointerReceiverIsCalledEverywhere(t *testing.T) {
	for _, s := range family(byPointerOnly) {
		got, err := Marshal(s.value.Interface())
		if err != nil || !strings.Contains(string(got), "42") || s.text != "" && string(got) != s.text {
			t.Fatalf("%s: got %s and the error %v, want %s with 42", s.name, got, err, s.text)
		}
	}
}

// A type is refused only if encoding/json cannot restore its values. If it is accepted, such a
// value fails in encoding/json, or in package eventdata because a struct hides its data.
func TestDecodingAgreesWithEncodingJSON(t *testing.T) {
	for _, s := range family(slices.Concat(leaves, byPointerOnly)) {
		if s.text == "" {
			continue
		}
		target := reflect.New(s.value.Type())
		failure := json.Unmarshal([]byte(s.text), target.Interface())
		restored := failure == nil && reflect.DeepEqual(target.Elem().Interface(), s.value.Interface())
		refusal := Decoding(s.value.Type())
		noticed := refusal != nil || failure != nil
		decode.walk(s.value.Type(), "", map[reflect.Type]bool{}, func(_ string, l layout) {
			noticed = noticed || l.hidesData || slices.ContainsFunc(l.defects, func(d defect) bool { return d.fault == omitted })
		})
		if restored == noticed {
			t.Fatalf("%s: got the refusal %v and the error %v, but encoding/json restores it from %s: %t",
				s.name, refusal, failure, s.text, restored)
		}
	}
}

type colour int

func (colour) MarshalJSON() ([]byte, error) { return []byte(`"red"`), nil }

// Only the marshalers that encoding/json would skip make a difference.
func TestTheRestOfAValueIsEncodedAsUsual(t *testing.T) {
	rest := map[string]any{
		"keys": map[colour]colour{1: 1, 2: 2}, "nil": (*priced)(nil), "list": []int(nil), "link": "<&>",
		"tagged": struct {
			Number json.Number   `json:",string"`
			Empty  time.Duration `json:",omitempty"`
		}{Number: "1"},
	}
	want, err := Marshal(rest)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Marshal([]any{level(1), rest})
	if string(got) != `["42",`+string(want)+`]` {
		t.Errorf("got %s and the error %v, want 42 and %s", got, err, want)
	}
}

func TestAValueThatLosesNothingIsStored(t *testing.T) {
	type Root struct{ pending []string }
	type order struct {
		Root
		Cents int
	}
	link := &url.URL{Scheme: "https", Host: "example.com", Path: "/42"}
	for _, s := range family([]sample{
		leaf(link, ""),
		leaf(*link, ""),
		leaf(order{Cents: 42}, ""),
		leaf(order{Root{pending: []string{"sent"}[:0]}, 42}, ""),
		leaf(struct{ Root }{}, ""),
		leaf(struct{ *Root }{}, ""),
		leaf(struct{ Total Money }{}, ""),
		leaf(struct{ Zone *time.Location }{}, ""),
		leaf(struct{ Cause error }{}, ""),
	}) {
		if err := errors.Join(marshalError(s.value.Interface()), Decoding(s.value.Type())); err != nil {
			t.Fatalf("%s: got %v, want no refusal", s.name, err)
		}
	}

	link.User = url.UserPassword("jane", "secret")
	for _, s := range family([]sample{leaf(link, ""), leaf(order{Root{pending: []string{"a"}}, 42}, "")}) {
		if marshalError(s.value.Interface()) == nil {
			t.Fatalf("%s: got no refusal, want one for the part that is not empty", s.name)
		}
	}
}
