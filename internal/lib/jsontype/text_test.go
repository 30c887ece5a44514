package jsontype

import (
	"container/list"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"pgregory.net/rapid"
)

type (
	label string
	// reversed computes its text, so no field has the bytes that are stored.
	reversed struct{ backwards []rune }
	// optional and queue pass their private data to encoding/json.
	optional[T any] struct{ value *T }
	queue           struct{ items *list.List }
	bytesAsText     []byte
	// output is its own JSON, and fails if it is empty.
	output        string
	pointerOutput struct{ text output }
	// binaryID has invalid UTF-8, but encodes it safely.
	binaryID struct {
		raw  string
		Note string
	}
)

func reverse(text string) (r reversed) {
	for i := len(text) - 1; i >= 0; i-- {
		r.backwards = append(r.backwards, rune(text[i]))
	}
	return r
}

func (r *reversed) MarshalText() (text []byte, _ error) {
	for i := len(r.backwards) - 1; i >= 0; i-- {
		text = append(text, byte(r.backwards[i]))
	}
	return text, nil
}

func (o optional[T]) MarshalJSON() ([]byte, error) { return json.Marshal(o.value) }
func (q queue) MarshalJSON() ([]byte, error)       { return json.Marshal(q.items.Back().Value) }
func (b bytesAsText) MarshalJSON() ([]byte, error) { return json.Marshal(string(b)) }

func (b binaryID) MarshalJSON() ([]byte, error) {
	return json.Marshal([]any{fmt.Sprintf("%x", b.raw), b.Note})
}

func (o output) MarshalJSON() ([]byte, error) {
	if o == "" {
		return nil, errors.New("the marshaler's own text")
	}
	return []byte(o), nil
}

func (p *pointerOutput) MarshalJSON() ([]byte, error) { return p.text.MarshalJSON() }

// holders returns text in each kind of place from which it reaches the JSON.
func holders(text string) []sample {
	items := list.New()
	items.PushBack(0)
	items.PushBack(text)
	return []sample{
		leaf(text, ""),
		leaf(label(text), ""),
		leaf(map[string]int{text: 1}, ""),
		leaf(new(reverse(text)), ""),
		leaf(map[*reversed]int{new(reverse(text)): 1}, ""),
		leaf(optional[string]{&text}, ""),
		leaf(optional[map[label]int]{&map[label]int{label(text): 1}}, ""),
		leaf(queue{items}, ""),
		leaf(bytesAsText(text), ""),
		leaf(struct{ *Tag }{&Tag{text}}, ""),
	}
}

type Tag struct{ Name string }

// nested draws one of the samples inside up to three containers.
func nested(t *rapid.T, samples []sample) sample {
	s := samples[rapid.IntRange(0, len(samples)-1).Draw(t, "sample")]
	for range rapid.IntRange(0, 3).Draw(t, "containers") {
		outer := wrappers(s)
		s = outer[rapid.IntRange(0, len(outer)-1).Draw(t, "container")]
	}
	return s
}

func TestOnlyInvalidTextIsRefused(t *testing.T) {
	pieces := rapid.SampledFrom([]string{"secret", "é", "\ufffd", `\ufffd`, `\`, `"`, "<", "\xfc", "한"[:2], "\xed\xa0\x80"})
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOfN(pieces, 1, 4).Draw(t, "pieces"), "")
		for _, holder := range holders(text) {
			s := nested(t, []sample{holder})
			data := s.value.Interface()
			encoded, err := json.Marshal(data)
			if err != nil {
				t.Fatal(err)
			}
			for way, err := range map[string]error{"Marshal": marshalError(data), "a codec": CheckText(data, encoded)} {
				got := fmt.Sprint(err)
				if utf8.ValidString(text) != (err == nil) || err != nil && !strings.Contains(got, "not valid UTF-8") {
					t.Fatalf("%s of %q in %s: got %v, want a refusal only for invalid text", way, text, s.name, err)
				}
				if strings.Contains(got, "secret") || strings.Contains(got, "kept") {
					t.Fatalf("%s of %s: got %q, want neither the text nor a map key", way, s.name, got)
				}
			}
		}
	})
}

func TestTextOfAMarshalerWithAPointerReceiverIsChecked(t *testing.T) {
	for _, s := range family([]sample{leaf(reverse("\xff"), "")}) {
		if err := marshalError(s.value.Interface()); !strings.Contains(fmt.Sprint(err), "not valid UTF-8") {
			t.Fatalf("%s: got %v, want a refusal of the invalid text", s.name, err)
		}
	}
}

func TestRefusalOfTextNamesItsField(t *testing.T) {
	type line struct {
		Quoted string `json:",string"`
		Counts map[string]int
	}
	for want, data := range map[string]any{
		"[].Quoted (string) is not valid UTF-8":                        []line{{Quoted: "\xff"}},
		"[].Counts (map[string]int) has a key that is not valid UTF-8": []line{{Counts: map[string]int{"\xff": 1}}},
	} {
		if err := marshalError(data); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRealReplacementCharacterPasses(t *testing.T) {
	type skips struct {
		Note    string
		Binary  []byte
		Ignored string `json:"-"`
		cache   string
	}
	for name, data := range map[string]any{
		"raw JSON":                       []json.RawMessage{json.RawMessage(`"\ufffd"`), json.RawMessage("\"\ufffd\"")},
		"a marshaler's escape":           output(`["\ufffd", "\uFFFD", 1e999]`),
		"beside text that is not stored": skips{"\ufffd", []byte{0xff}, "\xff", "\xff"},
		"beside a marshaler's binary id": binaryID{"id\xff", "M\ufffdller"},
		"beside bytes in a marshaler":    optional[skips]{&skips{Note: "M\ufffdller", Binary: []byte{0xff}}},
		"beside nil marshalers":          []any{"\ufffd", (*time.Time)(nil), (*reversed)(nil), time.Now()},
	} {
		if err := marshalError(data); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Iterating over a map while another goroutine writes to it would end the process.
func TestFieldsBesideALockAreNotRead(t *testing.T) {
	guarded := &struct {
		mu    sync.Mutex
		cache map[string]int
	}{cache: map[string]int{"\xff": 1}}
	if err := CheckText(guarded, []byte(`"\ufffd"`)); err != nil {
		t.Errorf("got %v, want no error, because only the codec may read the cache", err)
	}
}

func TestErrorsQuoteNoValue(t *testing.T) {
	const marker = "Zq"
	cycle := map[string]any{}
	cycle[marker] = cycle
	for _, c := range []struct {
		data any
		want string
	}{
		{math.NaN(), "(float64) is not a number"},
		{float32(math.Inf(1)), "(float32) is not a number"},
		{json.Number(marker), "(json.Number) is not a number"},
		{output(marker), "the output of jsontype.output is not JSON"},
		{output(`{"` + marker + `": "\` + marker + `"}`), "the output of jsontype.output is not JSON"},
		{pointerOutput{marker}, "the output of jsontype.pointerOutput is not JSON"},
		{pointerOutput{}, "the marshaler's own text"},
		{json.RawMessage(marker), "is not JSON"},
		{output(""), "the marshaler's own text"},
		{make(chan int), "chan int"},
		{cycle, "cycle"},
		{map[[1]string]int{{marker}: 1}, "support"},
		{map[float64]int{math.NaN(): 1}, "support"},
		{errors.New(marker), "is stored as {}"},
	} {
		inner := sample{value: reflect.ValueOf(&c.data).Elem()}
		for _, s := range wrappers(inner) {
			got := fmt.Sprint(marshalError(map[string]any{marker: s.value.Interface()}))
			quotes := strings.Contains(got, marker[:1]) || strings.Contains(got, "kept")
			if quotes || !strings.Contains(got, c.want) {
				t.Errorf("%s%T: got %q, want %q without a value or a key", s.name, c.data, got, c.want)
			}
		}
	}
}
