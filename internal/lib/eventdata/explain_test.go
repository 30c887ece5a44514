package eventdata_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/eventdata"
)

var errUnknownColour = errors.New("unknown colour")

// colour quotes the text that it rejects.
type colour string

func (*colour) UnmarshalText(text []byte) error { return fmt.Errorf("%w %s", errUnknownColour, text) }

type everything struct {
	Small   int8
	Quoted  int `json:",string"`
	Number  json.Number
	Bytes   []byte
	Time    *time.Time
	UUID    uuid.UUID
	Addr    netip.Addr
	IP      net.IP
	Big     big.Int
	Colour  colour
	ByID    map[int8]Payment
	ByAddr  map[netip.Addr]int
	ByName  map[string]*everything
	List    []everything
	Any     any
	Aliased aliased
}

func TestAnErrorNamesThePathAndTheType(t *testing.T) {
	t.Parallel()
	for data, want := range map[string]string{
		`{"small": 4711}`:                       "): Small is a number that does not fit int8",
		`{"Quoted": "jane"}`:                    "): Quoted is a string that does not fit int",
		`{"List": [{}, {"Time": "soon"}]}`:      "): List[1].Time is a string that does not fit time.Time",
		`{"ByName": {"jane": {"UUID": true}}}`:  "): ByName.*.UUID is a boolean that does not fit uuid.UUID",
		`{"ByID": {"4711": {}}}`:                "): ByID has a key that does not fit int8",
		`{"ByID": []}`:                          "): ByID is an array that does not fit map[int8]",
		`{"Aliased": {"ByMail": {"jane": []}}}`: "): Aliased is an object that does not fit eventdata_test.aliased: ByMail",
		` [] `:                                  "): the data is an array that does not fit eventdata_test.everything",
		`"{}"`:                                  "everything: the publisher has encoded the data as JSON twice",
		`{"Small": jane}`:                       "): the data is not valid JSON",
		``:                                      "): the data is not valid JSON",
	} {
		wantError(t, data, read[everything](t, 1, data), want)
	}
}

func TestAnErrorWrapsItsCause(t *testing.T) {
	t.Parallel()
	if err := read[everything](t, 1, `{"Colour": "mauve"}`); !errors.Is(err, errUnknownColour) {
		t.Errorf("error = %v, want it to wrap the unmarshaler's", err)
	}
	if _, ok := errors.AsType[*json.UnmarshalTypeError](read[everything](t, 1, `{"Small": ""}`)); !ok {
		t.Error("got no UnmarshalTypeError")
	}
	if _, ok := errors.AsType[*json.SyntaxError](read[everything](t, 1, `{`)); !ok {
		t.Error("got no SyntaxError")
	}
}

// marked draws JSON in which every number, string and key that is not a field's name has a marker.
func marked(r *rapid.T, depth int) string {
	scalars := []string{`4711`, `-4711.5`, `4711e4711`, `"4711"`, `"§"`, `"zebra"`, `"4711-01-01T00:00:00"`, `null`, `§`}
	keys := []string{"4711", "§", "zebra@example.org", "ByMail", "amount"}
	for f := range reflect.TypeFor[everything]().Fields() {
		keys = append(keys, f.Name)
	}
	switch kind := rapid.IntRange(0, 4).Draw(r, "kind"); {
	case depth == 0 || kind == 4:
		return rapid.SampledFrom(scalars).Draw(r, "scalar")
	case kind == 3:
		return "[" + marked(r, depth-1) + "]"
	}
	var members []string
	for _, key := range rapid.SliceOfN(rapid.SampledFrom(keys), 1, 2).Draw(r, "keys") {
		members = append(members, `"`+key+`": `+marked(r, depth-1))
	}
	return "{" + strings.Join(members, ", ") + "}"
}

func TestNoErrorQuotesTheData(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		for range 20 {
			data := marked(r, rapid.IntRange(1, 4).Draw(r, "depth"))
			errs := []error{read[everything](t, 0, data), read[everything](t, 1, data), read[map[string]Payment](t, 1, data)}
			if cause := json.Unmarshal([]byte(data), new(everything)); cause != nil {
				errs = append(errs, eventdata.CodecFailure(reflect.TypeFor[everything](), &event.Event{Data: []byte(data)}, cause))
			}
			text := fmt.Sprintf("%+v", errs)
			for _, marker := range []string{"4711", "§", "Â", "zebra"} {
				if strings.Contains(text, marker) {
					r.Fatalf("%s: an error has %s: %s", data, marker, text)
				}
			}
		}
	})
}
