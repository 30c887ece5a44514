package cloudevent

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/event"
)

// storedRefusal returns the data that an inbox stores when it refuses e.
func storedRefusal(t *testing.T, e *Event) (r event.Refused) {
	t.Helper()
	if err := json.Unmarshal(e.Refused(errors.New("refused")).Data, &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRefusedIsAbout(t *testing.T) {
	t.Parallel()
	const structured = `{"id": "7", "source": "/crm", "aggregatetype": "customer", "subject": "42"`
	candidates := []string{"customer 42", "customer 43", "customer 7", "customer %342", "customer ü", "order 42", "/crm 42", "/crm 7"}
	for _, tt := range []struct{ headers, body, want string }{
		{"ce_id=7 ce_source=/crm ce_aggregatetype=customer ce_subject=42", "\x1f\x8b", "customer 42"},
		{"cloudEvents:aggregatetype=customer cloudEvents:subject=" + event.AggregateID("customer", "42").String(), "", "customer 42"},
		{"cloudEvents_aggregatetype=customer cloudEvents_subject=ü", "", "customer ü"},
		{"ce_id=7 ce_source=/crm ce_subject=42", "", "/crm 42"},
		{"ce_id=7 ce_source=/crm id=42 subject=42", "", "/crm 7"},
		{"ce_aggregatetype=customer ce_subject=42 ce_subject=43", "", "customer 42, customer 43"},
		{"ce_id=7 ce_aggregatetype=customer ce_aggregatekey=42", "", "customer 42, customer 7"},
		{"ce_aggregatetype=customer ce_aggregatekey=42", "", "customer 42"},
		{"Ce-Aggregatetype=customer Ce-Subject=%342", "", "customer 42"},
		{"ce-aggregatetype=customer ce-subject=%342 ce-outboxid=1 eventType=T", "", "customer %342"},
		{"ce_aggregatetype=customer ce_subject=%342", "", "customer %342"},
		{"ce_id=7 ce_aggregatetype=order ce_subject=42", structured + "}", "order 42"},
		{"ce_id=7 ce_aggregatetype=order ce_subject=42 content-type=application/cloudevents+json", structured + "}", "customer 42"},
		{"aggregatetype=customer subject=42", "", ""},
		{"", structured + `, "data": {"cut off`, "customer 42"},
		{"", "\ufeff" + structured + "}", "customer 42"},
		{"", "\ufeff" + `{"data": "` + "\xfc" + `", ` + structured[1:] + "}", "customer 42"},
		{"", `{"aggregatetype": "customer", "subject": 42}`, "customer 42"},
		{"", `{"aggregatetype": "customer", "subject": null, "id": "\u0037"}`, "customer 7"},
		{"", `{"data": ` + structured + "}}", ""},
		{"", "[" + structured + "}]", ""},
		{"", "customer 42", ""},
	} {
		m := &Message{Place: "a queue", Body: []byte(tt.body), Properties: []Header{{"subject", "42"}}}
		for header := range strings.FieldsSeq(tt.headers) {
			name, value, _ := strings.Cut(header, "=")
			m.Headers = append(m.Headers, Header{name, value})
		}
		r := storedRefusal(t, &Event{Message: m})
		about := slices.DeleteFunc(slices.Clone(candidates), func(name string) bool {
			kind, key, _ := strings.Cut(name, " ")
			return !RefusedIsAbout(r, kind, event.AggregateID(kind, key))
		})
		if got := strings.Join(about, ", "); got != tt.want {
			t.Errorf("%s %q is about %q, want %q", tt.headers, tt.body, got, tt.want)
		}
	}

	withoutMessage := storedRefusal(t, &Event{ID: "7", Source: "/crm", AggregateType: "customer", Subject: "42"})
	if !RefusedIsAbout(withoutMessage, "customer", event.AggregateID("customer", "42")) {
		t.Errorf("%+v is not about customer 42", withoutMessage)
	}
}

// If a body can be parsed, its refused copy is about the aggregate that the inbox would choose.
func FuzzRefusedIsAbout(f *testing.F) {
	f.Add([]byte(`{"id": "7", "source": "/crm", "type": "T", "aggregatetype": "customer", "subject": 42}`))
	f.Add([]byte(`{"id": "\u00fc", "source": "/crm", "type": "T", "subject": "", "data": {"subject": "a"}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		r := storedRefusal(t, &Event{Message: &Message{Body: body}})
		e, err := Parse(body)
		if err != nil {
			if RefusedIsAbout(r, "customer", event.AggregateID("customer", "a key that no input has")) {
				t.Errorf("%q is about another aggregate", body)
			}
			return
		}
		kind := cmp.Or(e.AggregateType, e.Source)
		if !RefusedIsAbout(r, kind, event.AggregateID(kind, cmp.Or(e.Subject, e.ID))) {
			t.Errorf("%q is not about its aggregate", body)
		}
	})
}
