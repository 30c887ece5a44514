package cloudevent

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/event"
)

func TestHeaders(t *testing.T) {
	t.Parallel()
	bare := newEvent()
	bare.Version = 0
	bare.AggregateType = ""
	bare.Metadata = event.Metadata{}
	bare.OccurredAt = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC) // RFC 3339 cannot express it
	large := newEvent()
	large.Version = 1 << 31
	for name, e := range map[string]*event.Event{"an event with everything": newEvent(), "a bare event": bare, "a large version": large} {
		t.Run("are those of the JSON, as text: "+name, func(t *testing.T) {
			t.Parallel()
			var want map[string]any
			decoder := json.NewDecoder(strings.NewReader(string(Append(nil, source, e))))
			decoder.UseNumber()
			if err := decoder.Decode(&want); err != nil {
				t.Fatal(err)
			}
			delete(want, "data")
			delete(want, "datacontenttype") // the content type of the message
			headers := NewHeaders("ce-")
			headers.Each(source, e, func(name, value string) {
				name, found := strings.CutPrefix(name, "ce-")
				text, _ := want[name].(string)
				if number, ok := want[name].(json.Number); ok {
					text = number.String()
				}
				if !found || value != text {
					t.Errorf("%s is %q, want %v", name, value, want[name])
				}
				delete(want, name)
			})
			if len(want) > 0 {
				t.Errorf("%v is missing", want)
			}
		})
	}
}

func TestHeaderValue(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"PaymentSucceeded":   "PaymentSucceeded",
		"vendor=1,other=a/b": "vendor=1,other=a/b",
		"Euro € 😀":           "Euro%20%E2%82%AC%20%F0%9F%98%80", // the example of the specification
		`100% "sure"`:        "100%25%20%22sure%22",
		"a\r\nb\x7f\x00":     "a%0D%0Ab%7F%00",
		"half \xff":          "half%20%EF%BF%BD",
		"":                   "",
	} {
		if got := HeaderValue(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.String().Draw(t, "text")
		value := HeaderValue(text)
		if strings.ContainsFunc(value, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }) {
			t.Fatalf("%q cannot be in a header", value)
		}
		if back, err := url.PathUnescape(value); err != nil || back != text {
			t.Fatalf("%q comes back as %q, %v", text, back, err)
		}
	})
}

func FuzzHeaderValue(f *testing.F) {
	f.Add(`"100% \"é\""`)
	f.Fuzz(func(t *testing.T, text string) {
		text = strings.ToValidUTF8(parseHeaderValue(text), "")
		if got := parseHeaderValue(HeaderValue(text)); got != text {
			t.Errorf("%q came back as %q", text, got)
		}
	})
}
