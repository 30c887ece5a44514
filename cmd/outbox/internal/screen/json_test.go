package screen

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func FuzzWriteJSON(f *testing.F) {
	f.Add(`{"a": [1.0, {}, [ ], {"b\"[": "\\"}], "é": null}`)
	f.Add("[\"\u009b31m \u202e \U000e0001\"]")
	f.Add(strings.Repeat("[1,", 500) + "2" + strings.Repeat("]", 500))
	hidden := func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }
	f.Fuzz(func(t *testing.T, text string) {
		var got, want bytes.Buffer
		if err := WriteJSON(&got, []byte(text)); err != nil || got.Len() > 1+len(text)*(len(indentation)+2) {
			t.Fatalf("%d bytes for %d: %v", got.Len(), len(text), err)
		}
		var before, after any
		if json.Unmarshal([]byte(text), &before) != nil || !utf8.ValidString(text) {
			return
		}
		if err := json.Unmarshal(got.Bytes(), &after); err != nil || !reflect.DeepEqual(before, after) || bytes.ContainsFunc(got.Bytes(), hidden) {
			t.Fatalf("%q, %v", &got, err)
		}
		_ = json.Indent(&want, []byte(strings.TrimSpace(text)+"\n"), "", "  ")
		if usual := !strings.ContainsFunc(text, hidden) && !strings.Contains(want.String(), indentation+" "); usual && got.String() != want.String() {
			t.Errorf("got %q, want %q", &got, &want)
		}
	})
}
