package deliver

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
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
	for payload, want := range map[string]string{
		`{"data": {"id": 1}, "version": 1}`:                              "[]",
		`{"data": 1, "version": 1, "actor": null, "metadata": null}`:     "[]",
		`{"id": 7, "data": {"a": "}"}, "tenant": {}, "version": 1}`:      "[id tenant]",
		`{"data": null, "version": 1, "Metadata": {"source": "a"}}`:      "[Metadata]",
		`{"data": 1, "version": 1, "metadata": {"data_base64": false}}`:  "[]",
		`{"data": 1, "version": 1, "metadata": "text"}`:                  "[metadata]",
		`{"data": 1, "version": 1, "metadata": {"actor": 0, "b": null}}`: "[metadata.actor]",
		`{"data": 1, "version": 1, "": 1, "a\"b": 2}`:                    "[* *]",
		`{"data": 1, "version": 1, "metadata": {"jane@example.org": 1}}`: "[metadata.*]",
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

func TestEnvelopeWarnings(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		payload string
		want    logLine
	}{
		"a misspelt envelope": {
			`{"version": 1, "dtaa": {"a": "secret"}}`,
			logLine{Message: "envelope_misspelt", Problem: `"dtaa" instead of "data"`},
		},
		"an ignored member": {
			`{"version": 1, "data": 1, "tenant": "secret", "metadata": {"actor": "secret"}}`,
			logLine{Message: "envelope_members_ignored", Members: []string{"tenant", "metadata.actor"}},
		},
	} {
		mistake := withPayload(tc.payload)
		about := func(id int64) logLine {
			line := tc.want
			line.EventID = id
			return line
		}
		scenario(t, name+" is logged once for each type, and is delivered", func(_ *testing.T, w *worker) {
			foreign := withPayload(`{"amount": 1}`)
			w.run(w.row(1), w.row(2, foreign), w.row(3, mistake), w.row(4, mistake), w.row(5, mistake, ofType("Sent")))
			w.expectLog(about(3), about(5))
			w.expectOutcomes(dispatch.Delivered, 1, 2, 3, 4, 5)
		})
		scenario(t, name+" is logged for a limited number of types", func(t *testing.T, w *worker) {
			for id := range int64(maxWarnedTypes + 1) {
				w.run(w.row(id, mistake, ofType(fmt.Sprint("Type", id))))
			}
			expect.Equal(t, "warnings", len(w.log), maxWarnedTypes, "publishers can invent any number of types")
		})
	}
	scenario(t, "payloads that are not envelopes are counted", func(t *testing.T, w *worker) {
		w.run(w.row(1), w.row(2, withPayload("[]")), w.row(3, undecodable))
		expect.Equal(t, "NotEnvelopes", w.runner.NotEnvelopes(), 1, "only event 2 is delivered whole")
	})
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
