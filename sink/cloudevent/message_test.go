package cloudevent

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/publish/validate"
)

// FuzzParseMessage checks that the body of any message survives, in its event or in its refusal.
func FuzzParseMessage(f *testing.F) {
	f.Add("application/protobuf", "ce-tenant", "a", []byte("\x00\xff"))
	f.Add("text/plain", "ce-time", "2016-12-31t23:59:60z", []byte("ü\n"))
	f.Add("application/json", "\xff", "\x00", []byte("{€"))
	names := NewHeaders("ce-")
	f.Fuzz(func(t *testing.T, contentType, name, value string, body []byte) {
		m := &Message{Place: value, Body: body, Headers: []Header{{"content-type", contentType}, {"ce-id", "1"}, {"ce-source", "/s"}, {"ce-type", "T"}, {name, value}}}
		e, err := names.ParseMessage(m)
		if err != nil {
			var r event.Refused
			data := m.Refused(err).Data
			if validate.ExactJSON(data) != nil || bytes.ContainsFunc(data, unprintable) || json.Unmarshal(data, &r) != nil {
				t.Fatalf("not every database can store %q", data)
			}
			same := func(h event.RefusedHeader) bool {
				return h.Name+string(h.NameBytes) == name && h.Value+string(h.ValueBytes) == value
			}
			if r.Body+string(r.BodyBytes) != string(body) || !slices.ContainsFunc(r.Headers, same) {
				t.Fatalf("kept %s", data)
			}
			return
		}
		if _, err := readJSON(body); err == nil || len(bytes.TrimSpace(body)) == 0 {
			return
		}
		got := []byte(textOf(e.Data))
		if e.Binary {
			got, _ = decodeBase64(e.Data)
		}
		if !bytes.Equal(got, body) {
			t.Fatalf("the data is %s", e.Data)
		}
	})
}

func TestBindingsOfBrokers(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, prefix, sent string
		encoded            bool
		subject            string
	}{
		{"AMQP", "cloudEvents:", "cloudEvents:", false, "a%20b"},
		{"AMQP for JMS", "cloudEvents:", "cloudEvents_", false, "a%20b"},
		{"NATS", "ce-", "Ce-", true, "a b"},
	} {
		m := &Message{Encoded: tt.encoded, Body: []byte("1")}
		for _, h := range []Header{{"subject", "a%20b"}, {"Id", "1"}, {"source", "/s"}, {"type", "T"}, {"datacontenttype", "text/plain"}} {
			m.Headers = append(m.Headers, Header{tt.sent + h.Name, h.Value})
		}
		names := NewHeaders(tt.prefix)
		e, err := names.ParseMessage(m)
		if err != nil || e.ID != "1" || e.Subject != tt.subject || string(e.Data) != `"1"` || m.Headers[0].Value != "a%20b" {
			t.Errorf("%s: %+v, %v", tt.name, e, err)
		}
	}
}
