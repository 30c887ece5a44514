package jsontype

import (
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"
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

func TestHarmlessValuesPassInSilence(t *testing.T) {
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
		warning, err := checkAnew(reflect.ValueOf(data))
		if warning != "" || err != nil {
			t.Errorf("%s: got the warning %q and the error %v, want neither", name, warning, err)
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
		data    any
		refused bool
		want    string
	}{
		{Money{42}, true, "nothing of the value would be stored: jsontype.Money is stored as {}: export the fields"},
		{*big.NewInt(42), true, "has a pointer receiver: use a pointer to it"},
		{map[string]any{"secret": &Opaque{}}, true, "[] (jsontype.Opaque) is an opaque protobuf message, whose fields encoding/json skips: use protojson, through Definition.WithCodec"},
		{order{}, false, "Lines[].Price (jsontype.Money) is stored as {}; Lines[].Tax (jsontype.Money) is stored as {}"},
		{map[string]any{"secret": line{}}, false, "[].Price (jsontype.Money)"},
		{struct{ Cause error }{}, false, "Cause (error) can never be decoded"},
		// These values lose nothing, but others of their types would.
		{Money{}, false, "jsontype.Money is stored as {}"},
		{&Money{}, false, "jsontype.Money is stored as {}"},
		{(*Money)(nil), false, "jsontype.Money is stored as {}"},
		{struct{ Detail *Opaque }{}, false, "Detail (jsontype.Opaque) is an opaque"},
		{struct{ *Opaque }{}, false, "is an opaque"},
	} {
		warning, err := checkAnew(reflect.ValueOf(tt.data))
		said := fmt.Sprint(warning, err)
		if (err != nil) != tt.refused || !strings.Contains(said, tt.want) || strings.Contains(said, "secret") {
			t.Errorf("%T: got the warning %q and the error %v; want %q without any map key, as an error: %t", tt.data, warning, err, tt.want, tt.refused)
		}
	}
}

func TestEachTypeIsWarnedOfOnce(t *testing.T) {
	type paid struct {
		ID    int
		Total Money
	}
	ForgetWarnings()
	var text strings.Builder
	log := zerolog.New(&text)
	for range 2 {
		Decoding(reflect.TypeFor[paid]()).Warn(&log, "Paid")
		for _, data := range []any{paid{}, &paid{}, map[string]any{"a": Money{}}, map[string]any{"a": readOnly{}}} {
			if err := CheckValue(&log, "Paid", reflect.ValueOf(data)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := strings.Count(text.String(), "data_type_lossy"); got != 3 {
		t.Errorf("got %d warnings, want one for paid and one for each type in a map:\n%s", got, &text)
	}
}

func TestSoundTypeCostsNoAllocation(t *testing.T) {
	data := reflect.ValueOf(Tree{Children: []*Tree{{Value: 42}}})
	if got := testing.AllocsPerRun(10, func() { _ = CheckValue(nil, "Paid", data) }); got != 0 {
		t.Errorf("got %v allocations, want none, because each publish pays for them", got)
	}
}

// BenchmarkCheckValue measures the check beside the encoding that precedes it.
func BenchmarkCheckValue(b *testing.B) {
	document := map[string]any{}
	for i := range 20 {
		document[fmt.Sprint("member", i)] = []any{i, "text", map[string]any{"cents": 42.0}}
	}
	for name, data := range map[string]any{"struct": Amount{42}, "document": document} {
		b.Run(name+"/check", func(b *testing.B) {
			for b.Loop() {
				_ = CheckValue(nil, "Paid", reflect.ValueOf(data))
			}
		})
		b.Run(name+"/encode", func(b *testing.B) {
			for b.Loop() {
				_, _ = json.Marshal(data)
			}
		})
	}
}
