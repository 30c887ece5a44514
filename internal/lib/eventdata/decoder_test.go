package eventdata

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/event"
)

type (
	base struct{ A int }
	line struct {
		A int    `json:"a"`
		B string `json:"b"`
	}
	// union is a line if its value decodes as one, with the options of the caller.
	union struct{ Line *line }
)

func (u *union) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	value, err := d.ReadValue()
	if l := new(line); err == nil && jsonv2.Unmarshal(value, l, d.Options()) == nil {
		u.Line = l
	}
	return err
}

// withTags returns a struct of integers with these tags, which go vet could reject.
func withTags(tags ...string) reflect.Type {
	var fields []reflect.StructField
	for i, tag := range tags {
		fields = append(fields, reflect.StructField{
			Name: fmt.Sprint("F", i), Type: reflect.TypeFor[int](), Tag: reflect.StructTag(`json:"` + tag + `"`),
		})
	}
	return reflect.StructOf(fields)
}

// Each way must give the values and the errors of json.Unmarshal with the full check, whichever
// events came before.
func TestEveryWayDecodesAsUnmarshal(t *testing.T) {
	t.Parallel()
	for _, target := range []reflect.Type{
		reflect.TypeFor[line](),
		reflect.TypeFor[*line](),
		reflect.TypeFor[[]line](),
		reflect.TypeFor[map[string]line](),
		reflect.TypeFor[map[string]union](),
		reflect.TypeFor[any](),
		reflect.TypeFor[struct {
			*line
			C []line `json:"c"`
		}](),
		reflect.TypeFor[struct {
			base
			B time.Time       `json:"b"`
			C json.RawMessage `json:"c"`
		}](),
		reflect.TypeFor[struct {
			A int64   `json:"a,string"`
			B []byte  `json:"b,omitempty"`
			C [1]bool `json:"c_d"`
		}](),
		reflect.TypeFor[struct {
			A    int            `json:"a"`
			Rest map[string]any `json:",embed"`
		}](),
		withTags("a,case:strict", "cd,case:ignore"),
		withTags("a,omitEmpty", "b,"),
		withTags("cd", "CD", "a"),
	} {
		random := rand.New(rand.NewPCG(1, 2))
		d := decoderOf(target)
		lowest := d.firstWay.Load()
		for range 2000 {
			e := &event.Event{Version: random.IntN(2), Data: []byte(randomJSON(random, 0))}
			want := reflect.New(target)
			wantErr := json.Unmarshal(e.Data, want.Interface())
			if wantErr == nil {
				wantErr = d.checkFields(want, e, false)
			} else {
				wantErr = d.explain(wantErr, e.Data)
			}
			for way := lowest; int(way) < len(ways); way++ {
				d.firstWay.Store(way)
				got := reflect.New(target)
				err := d.decode(e, got)
				if fmt.Sprint(err) != fmt.Sprint(wantErr) || err == nil && !reflect.DeepEqual(got.Interface(), want.Interface()) {
					t.Fatalf("%s from %s, way %d: got %+v and %v, want %+v and %v", target, e.Data, way, got, err, want, wantErr)
				}
			}
		}
	}
}

func TestTheWayThatAnEventNeedsIsTriedFirst(t *testing.T) {
	t.Parallel()
	for want, target := range []reflect.Type{withTags("x", "y"), withTags("x"), withTags("x", "y,omitEmpty")} {
		d := decoderOf(target)
		for _, data := range []string{`{"x": 0, "y": 1}`, `{"x": "broken"}`} {
			_ = d.decode(&event.Event{Data: []byte(data)}, reflect.New(target))
			if got := d.firstWay.Load(); int(got) != want {
				t.Errorf("%s after %s: got the way %d, want %d", target, data, got, want)
			}
		}
	}
}

func randomJSON(random *rand.Rand, depth int) string {
	scalars := []string{`0`, `7`, `1.5`, `"7"`, `""`, `"aGk="`, `"2026-01-02T03:04:05Z"`, `true`, `null`}
	names := []string{"a", "a", "A", "b", "b", "c", "c_d", "cd", "Cd", "x", "data", "Version"}
	kind := random.IntN(4 + 6*depth)
	if kind > 3 {
		return scalars[random.IntN(len(scalars))]
	}
	var parts []string
	for range random.IntN(4) {
		part := randomJSON(random, depth+1)
		if kind > 0 {
			part = `"` + names[random.IntN(len(names))] + `": ` + part
		}
		parts = append(parts, part)
	}
	if kind == 0 {
		return "[" + strings.Join(parts, ", ") + "]"
	}
	return "{" + strings.Join(parts, ", ") + "}"
}
