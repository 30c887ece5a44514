package validate

import (
	"bytes"
	"encoding/json"
	"testing"
)

// The oracle is a round trip through encoding/json, which loses tokens if a key is repeated.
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
		wantValid := JSON(text) == nil && tokens(text) == tokens(again)
		if err := ExactJSON(text); (err == nil) != wantValid {
			t.Errorf("ExactJSON(%s) = %v, want it accepted: %t", text, err, wantValid)
		}
	})
}
