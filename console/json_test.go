package console

import (
	"bytes"
	"encoding/json"
	"html"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

var tags = regexp.MustCompile(`<[^>]*>`)

// textOf returns the text that a user would copy from the formatted payload.
func textOf(raw []byte) string {
	return html.UnescapeString(tags.ReplaceAllString(string(formatJSON(raw, "")), ""))
}

// TestPretty checks that formatting does not change a payload's content.
func TestPretty(t *testing.T) {
	t.Parallel()
	scalar := rapid.OneOf(
		rapid.Just(any(nil)), rapid.Bool().AsAny(), rapid.String().AsAny(), rapid.Just(any("<script>&amp;\u2028\"")),
		rapid.SampledFrom([]any{json.Number("1.50"), json.Number("12345678901234567890.10"), json.Number("1e400")}),
	)
	value := rapid.Deferred(func() *rapid.Generator[any] { return scalar })
	for range 3 {
		inner := value
		value = rapid.OneOf(scalar, rapid.SliceOfN(inner, 0, 4).AsAny(), rapid.MapOfN(rapid.String(), inner, 0, 4).AsAny())
	}
	rapid.Check(t, func(t *rapid.T) {
		raw, err := json.Marshal(value.Draw(t, "value"))
		if err != nil {
			t.Fatal(err)
		}
		var same, shown any
		for text, to := range map[string]*any{string(raw): &same, textOf(raw): &shown} {
			d := json.NewDecoder(strings.NewReader(text))
			d.UseNumber()
			if err := d.Decode(to); err != nil {
				t.Fatalf("%v: %s", err, text)
			}
		}
		a, _ := json.Marshal(same)
		b, _ := json.Marshal(shown)
		if !bytes.Equal(a, b) {
			t.Errorf("%s is shown as %s", a, b)
		}
	})
}

// TestPrettyDeep formats deeply nested payloads, where each level indents everything inside it.
// jsonb holds more than the 10,000 levels that encoding/json reads.
func TestPrettyDeep(t *testing.T) {
	t.Parallel()
	for _, depth := range []int{maxTreeDepth + 1, 9000, 12_000} {
		raw := strings.Repeat("[", depth) + "1" + strings.Repeat("]", depth)
		if got := textOf([]byte(raw)); got != raw {
			t.Errorf("%d bytes are shown as %d", len(raw), len(got))
		}
	}
}
