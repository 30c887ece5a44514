package insert

import (
	"bytes"
	"encoding/json"
	"testing"
)

// FuzzCheckExactJSON compares with encoding/json, whose maps lose tokens if a name is repeated.
func FuzzCheckExactJSON(f *testing.F) {
	for _, seed := range []string{`{"a":1,"\u0061":2}`, `{"a":{"a":":"},"b":[{"a":"}"},{"a":"\""}]}`, `{"":{},"":1}`, `}`} {
		f.Add([]byte(seed))
	}
	decoder := func(text []byte) *json.Decoder {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		return d
	}
	tokens := func(text []byte) (n int) {
		for d := decoder(text); ; n++ {
			if _, err := d.Token(); err != nil {
				return n
			}
		}
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var value any
		_ = decoder(text).Decode(&value)
		again, _ := json.Marshal(value)
		if err, want := CheckExactJSON(text), CheckJSON(text) == nil && tokens(text) == tokens(again); (err == nil) != want {
			t.Errorf("%s: %v", text, err)
		}
	})
}
