package sink_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/sink"
)

func TestUnsendableAttributeFailsItsEvent(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(server.Close)
	stdout, err := sink.NewStdout(new(strings.Builder), "/shop")
	expect.NoError(t, err)
	binary, err := sink.NewWebhook(sink.WebhookConfig{URL: server.URL})
	expect.NoError(t, err)
	structured, err := sink.NewWebhook(sink.WebhookConfig{URL: server.URL, Structured: true})
	expect.NoError(t, err)

	for _, s := range []sink.Sink{stdout, binary, structured, sink.WithoutAggregateKey(structured)} {
		e := &event.Event{Type: "Paid", Data: []byte("{}")}
		e.Metadata.Attributes = event.Attributes("").With("note", strings.Repeat("x", 5000))
		expect.Equal(t, "a long value is refused", s.Handle(t.Context(), e) != nil, s == sink.Sink(binary))

		e.Metadata.Attributes = `{"tenant_id": "acme"}`
		err := s.Handle(t.Context(), e)
		expect.Error(t, err, `the attribute "tenant_id" cannot be sent`)
		expect.Equal(t, "scope", dispatch.ScopeOf(err), dispatch.ScopeEvent)

		e.Metadata.Source = "/another/service"
		expect.NoError(t, s.Handle(t.Context(), e))
	}
}
