package jsonscan

import (
	"fmt"
	"testing"
)

// FuzzParseEnvelope in package event also compares the scanner with encoding/json.
func TestMembersAreTheSameAroundAnyValue(t *testing.T) {
	t.Parallel()
	object := []byte(` {"a": {"b": "}\""} , "\u0063":[1, 2],"d": 7, "e": 7}`)
	const want = `"a"={"b": "}\""} "c"=[1, 2] "d"=7 "e"=7 `
	values := [][]byte{nil, []byte("7, from another slice")}
	for _, value := range Members(object) {
		values = append(values, value)
	}
	for _, known := range values {
		var got []byte
		for name, value := range MembersAround(object, known) {
			got = fmt.Appendf(got, "%s=%s ", name, value)
		}
		if string(got) != want {
			t.Errorf("around %s: got %s, want %s", known, got, want)
		}
	}
}
