package jsontype

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
)

// emptyMessage is a protobuf message without fields. Its state changes when it is used.
type emptyMessage struct{ state int }

func (*emptyMessage) ProtoReflect() {}

// ring is a cycle that encoding/json does not follow.
type ring struct {
	Value       any
	Left, Right *ring `json:",omitzero"`
}

func (*ring) IsZero() bool { return true }

type nestedLists []nestedLists

func TestHarmlessValuesPass(t *testing.T) {
	locked := &struct{ sync.Mutex }{}
	locked.Lock()
	cycle := &ring{}
	cycle.Left = cycle
	cycle.Right = cycle
	type priced struct{ Total Money }

	for name, data := range map[string]any{
		"nil":                        nil,
		"an empty struct":            struct{}{},
		"a set":                      map[string]struct{}{"a": {}},
		"a marker":                   struct{ _ int }{},
		"a locked mutex":             locked,
		"an exported mutex":          struct{ Lock *sync.Mutex }{&locked.Mutex},
		"a private mutex":            struct{ lock *sync.Mutex }{&locked.Mutex},
		"an empty message":           &emptyMessage{state: 1},
		"a marshaler":                struct{ Total json.Marshaler }{writeOnly{42}},
		"a cycle that is omitted":    cycle,
		"a list of its own type":     nestedLists{{}},
		"an interface inside of any": []any{struct{ Cause error }{}},
		"a private field that is tagged as ignored": taggedPrivate(`json:"-"`).value.Interface(),
		"a private field with another tag":          taggedPrivate(`db:"cents"`).value.Interface(),
		"what only Go cannot decode":                choice{time.May},
		"only ignored fields": struct {
			Total   Money  `json:"-"`
			Message Opaque `json:"-"`
		}{Total: Money{42}},
		"a private field beside an omitted one": struct {
			Note  string `json:",omitempty"`
			cache int
		}{cache: 42},
		"a private message beside a field": struct {
			Note   string
			source *Opaque
		}{source: &Opaque{}},
		"a field that an outer one replaces": struct {
			priced
			Total int
		}{priced{Money{42}}, 42},
	} {
		if err := marshalError(data); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMessagesNameTheFieldAndTheWayOut(t *testing.T) {
	type line struct{ Price, Tax *Money }
	type order struct {
		ID    int
		Lines []line
	}
	for _, tt := range []struct {
		data any
		want string
	}{
		{Money{42}, "jsontype.Money is stored as {}: export the fields"},
		{map[string]any{"secret": &Opaque{}}, "[] (jsontype.Opaque) is an opaque protobuf message, whose fields encoding/json skips: use protojson, through Definition.WithCodec"},
		{order{Lines: []line{{}, {Tax: &Money{42}}}}, "Lines[].Tax (jsontype.Money) is stored as {}"},
		{map[string]any{"secret": line{Price: &Money{42}}}, "[].Price (jsontype.Money)"},
		{struct{ Cause error }{errors.New("secret")}, "Cause (errors.errorString) is stored as {}"},
		{taggedPrivate(`json:"cents"`).value.Interface(), "cents (int) has a json tag, but is not exported: export it"},
		{struct{ *Opaque }{&Opaque{cents: 42}}, "is an opaque"},
	} {
		got := fmt.Sprint(marshalError(tt.data))
		if !strings.Contains(got, tt.want) || strings.Contains(got, "secret") {
			t.Errorf("%T: got %q, want %q without any map key", tt.data, got, tt.want)
		}
	}
}

func TestSoundTypeCostsNoAllocation(t *testing.T) {
	data := reflect.ValueOf(Tree{Children: []*Tree{{Value: 42}}})
	if got := testing.AllocsPerRun(10, func() { _, _ = examine(data) }); got != 0 {
		t.Errorf("got %v allocations, want none, because each publish pays for them", got)
	}
}

// BenchmarkChecks measures the check beside the encoding that precedes it.
func BenchmarkChecks(b *testing.B) {
	document := map[string]any{}
	for i := range 20 {
		document[fmt.Sprint("member", i)] = []any{i, "text", map[string]any{"cents": 42.0}}
	}
	for name, data := range map[string]any{"struct": Amount{42}, "document": document} {
		b.Run(name+"/check", func(b *testing.B) {
			for b.Loop() {
				_, _ = examine(reflect.ValueOf(data))
			}
		})
		b.Run(name+"/encode", func(b *testing.B) {
			for b.Loop() {
				_, _ = json.Marshal(data)
			}
		})
	}
}
