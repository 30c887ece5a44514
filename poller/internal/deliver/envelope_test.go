package deliver

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/outbox/outbox/event"
)

func ignoredIn(t *testing.T, payload []byte) []member {
	t.Helper()
	envelope, err := event.ParseEnvelope(payload)
	if err != nil {
		t.Fatalf("%s: %v", payload, err)
	}
	return ignoredMembers(payload, envelope.Data)
}

func TestIgnoredMembers(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("é", maxNameRunes)
	for payload, want := range map[string]string{
		`{"data": {"id": 1}, "version": 1}`:                              "[]",
		`{"data": 1, "version": 1, "actor": null, "metadata": null}`:     "[]",
		`{"id": 7, "data": {"a": "}"}, "tenant": {}, "version": 1}`:      "[id tenant]",
		`{"data": null, "version": 1, "Metadata": {"source": "a"}}`:      "[Metadata]",
		`{"data": 1, "version": 1, "metadata": "text"}`:                  "[metadata]",
		`{"data": 1, "version": 1, "metadata": {"actor": 0, "b": null}}`: "[metadata.actor]",
		`{"data": 1, "version": 1, "": 1, "a\"b": 2}`:                    `[ a"b]`,
		`{"data": 1, "version": 1, "` + long + `more": 1}`:               "[" + long + "]",
	} {
		if got := fmt.Sprint(ignoredIn(t, []byte(payload))); got != want {
			t.Errorf("%s: got %s, want %s", payload, got, want)
		}
	}
}

// A member of the metadata is reported exactly if the parser drops it.
func TestIgnoredMembersAgreeWithTheParser(t *testing.T) {
	t.Parallel()
	for field := range reflect.TypeFor[event.Metadata]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		for _, value := range []string{`"a"`, `7`, `true`, `{"a": "b"}`, `["a"]`} {
			payload := fmt.Appendf(nil, `{"version": 1, "data": 1, "metadata": {%q: %s}}`, name, value)
			envelope, _ := event.ParseEnvelope(payload) // ignoredIn reports the error.
			dropped := envelope.Metadata == event.Metadata{}
			if got := ignoredIn(t, payload); dropped != (got != nil) {
				t.Errorf("%s: got the ignored members %s, but the parser drops the member: %t", payload, got, dropped)
			}
		}
	}
}

// FuzzIgnoredMembers checks that skipping the data changes no result.
func FuzzIgnoredMembers(f *testing.F) {
	f.Add([]byte(`{"id": 7, "data": {"a": "}"}, "data": 2, "version": 1, "metadata": {"\u0061": []}}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		envelope, err := event.ParseEnvelope(payload)
		if err != nil || !json.Valid(payload) {
			return
		}
		got := fmt.Sprint(ignoredMembers(payload, envelope.Data))
		if want := fmt.Sprint(ignoredMembers(payload, nil)); got != want {
			t.Errorf("%s: got %s, want %s as in a full scan", payload, got, want)
		}
	})
}

func BenchmarkIgnoredMembers(b *testing.B) {
	payload := []byte(`{"data": {"cents": 4200}, "version": 1, "metadata": {"publisher": "billing", "aggregate_key": "42"}}`)
	envelope, _ := event.ParseEnvelope(payload) // The text above is an envelope.
	for b.Loop() {
		ignoredMembers(payload, envelope.Data)
	}
}
