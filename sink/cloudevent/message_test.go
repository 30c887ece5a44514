package cloudevent

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/insert"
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
			if insert.CheckExactJSON(data) != nil || bytes.ContainsFunc(data, unprintable) || json.Unmarshal(data, &r) != nil {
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
		if text := bytes.TrimSpace(bytes.TrimPrefix(body, byteOrderMark)); len(text) == 0 || json.Valid(text) {
			return
		}
		got := []byte(textOf(e.Data))
		if e.Binary {
			got, _ = bytesOf(e.Data)
		}
		if !bytes.Equal(got, body) {
			t.Fatalf("the data is %s", e.Data)
		}
	})
}
