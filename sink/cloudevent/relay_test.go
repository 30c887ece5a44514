package cloudevent

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/event"
)

// Received binary data and attributes are forwarded in both modes. A received attribute never
// replaces an attribute of the outgoing event.
func TestRelay(t *testing.T) {
	t.Parallel()
	envelope, err := event.ParseEnvelope([]byte(`{"version": 1, "data": "CAD/", "metadata": {"data_base64": true, "cloudevent": {
		"datacontenttype": "application/protobuf", "dataschema": "urn:a", "subject": "order-42", "large": "` + strings.Repeat("x", 5000) + `",
		"n": 5, "outboxid": "0", "time": "2016-12-31T23:59:60Z", "a b": "1", "nested": {}}}}`))
	if err != nil {
		t.Fatal(err)
	}
	e := newEvent()
	e.Data = envelope.Data
	e.Metadata = envelope.Metadata
	contentType, body := Body(e)
	if contentType != "application/protobuf" || string(body) != "\x08\x00\xff" {
		t.Errorf("the body is %s %q", contentType, body)
	}
	names := NewHeaders("ce-")
	binary := &Message{Headers: []Header{{"content-type", contentType}}, Body: body}
	names.Each(source, e, func(name, value string) { binary.Headers = append(binary.Headers, Header{name, value}) })
	for _, m := range []*Message{binary, {Body: Append(nil, source, e)}} {
		got, err := names.ParseMessage(m)
		if err != nil {
			t.Fatal(err)
		}
		if !got.Binary || string(got.Data) != `"CAD/"` || got.Subject != e.AggregateID.String() || (got.Attributes["large"] == nil) != (m == binary) {
			t.Errorf("got %+v", got)
		}
		for name, want := range map[string]string{"datacontenttype": contentType, "dataschema": "urn:a", "receivedsubject": "order-42", "n": "5", "a b": "", "nested": ""} {
			if text := textOf(got.Attributes[name]); text != want {
				t.Errorf("%s is %q, want %q", name, text, want)
			}
		}
	}
	for _, unfit := range []string{"", `a\r\nb`, "application/cloudevents+json", strings.Repeat("x", 300)} {
		e.Metadata.Attributes = event.Attributes(`{"datacontenttype": "` + unfit + `"}`)
		if got, _ := Body(e); got != "application/octet-stream" {
			t.Errorf("%q goes out as %q", unfit, got)
		}
	}
}
