package jsonscan

import (
	"encoding/json"
	"reflect"
	"testing"
	"unicode/utf8"
)

// read consumes the next value, and returns it as encoding/json would. It enters the objects and
// arrays of the first levels, and takes deeper ones whole.
func read(t *testing.T, s *Scanner, levels int) (value any) {
	s.skipSpace()
	switch first := s.Rest()[0]; {
	case first == '{' && levels > 0:
		object := map[string]any{}
		for name := range s.Names() {
			object[string(name[1:len(name)-1])] = read(t, s, levels-1)
		}
		return object
	case first == '[' && levels > 0:
		array := []any{}
		for range s.Indexes() {
			array = append(array, read(t, s, levels-1))
		}
		return array
	}
	if err := json.Unmarshal(s.Value(), &value); err != nil {
		t.Fatalf("got %v, want one whole value", err)
	}
	return value
}

// enter is read for a caller that leaves the other values to the scanner.
func enter(s *Scanner, levels int) {
	if levels == 0 {
		return
	}
	start := s.pos
	for range s.Names() {
		enter(s, levels-1)
	}
	if s.pos == start {
		for range s.Indexes() {
			enter(s, levels-1)
		}
	}
}

func FuzzScanner(f *testing.F) {
	for _, text := range []string{
		`{}`, `[ ]`, `null`, `[[],{},[[ ]],{ }]`, ` [ 1 , "]" , null ] `,
		`{"a": {"b": "}\""} , "\u0063":[1, {"d": [true]}],"d": 7, "e": {}}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var want any
		if !utf8.ValidString(text) || json.Unmarshal([]byte(text), &want) != nil {
			enter(NewScanner([]byte(text)), 4) // It must end.
			return
		}
		for levels := range 4 {
			if got := read(t, NewScanner([]byte(text)), levels); !reflect.DeepEqual(got, want) {
				t.Errorf("%d levels of %s: got %v, want %v", levels, text, got, want)
			}
			s := NewScanner([]byte("[" + text + "]end"))
			enter(s, levels+1)
			if string(s.Rest()) != "end" {
				t.Errorf("%d levels of %s: got the rest %q, want all of the value consumed", levels, text, s.Rest())
			}
		}
	})
}
