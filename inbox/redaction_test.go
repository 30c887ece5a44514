package inbox_test

import (
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// The reason for a refusal is logged. For a broker's message, it is also a dead letter's error.
func TestARefusalQuotesNothingOfTheBody(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	in := newInbox(t, inbox.Config{DB: pgtest.Database(t).Pool, Log: zerolog.New(&log), CallersAuthenticated: true})
	const event = `{"specversion": "1.0", "id": "1", "source": "/s", "type": "T", `
	for _, data := range []string{
		`{"a": ~}`, `{"a": "\~"}`, `[4711e471100]`, `{"zebra": 1, "zebra": 2}`, `{"zebra": "~\u0000"}`, `{"zebra": "~\ud800"}`, `{"zebra": "~`,
	} {
		for contentType, body := range map[string]string{
			"application/json":                   data,
			"application/cloudevents+json":       event + `"data": ` + data + `}`,
			"application/cloudevents-batch+json": `[` + event + `"data": ` + data + `}]`,
		} {
			wantRefusalWithoutMarker(t, in, &log, contentType, body)
		}
	}
	// A sender can also put its data where the event belongs.
	for _, body := range []string{
		`{"zebra": {"a": 1}}`, `{"time": "zebra"}`, `{"4711": 1, "4711": 2}`, `{"zebra\udc00": 1}`,
		event + `"zebra@example.org": {}}`, event + `"zebra@example.org": "\u0000"}`,
	} {
		wantRefusalWithoutMarker(t, in, &log, "application/cloudevents+json", body)
	}
}

func wantRefusalWithoutMarker(t *testing.T, in *inbox.Inbox, log *strings.Builder, contentType, body string) {
	t.Helper()
	log.Reset()
	header := map[string]string{"Ce-Id": "1", "Ce-Source": "/s", "Ce-Type": "T", "Content-Type": contentType}
	answered := answer(in, request(t, header, body))
	text := answered.Body.String() + log.String()
	if answered.Code != 422 || strings.Contains(text, "zebra") || strings.Contains(text, "4711") || strings.Contains(text, "~") {
		t.Errorf("%s: got %d and %s, want 422 and no value", body, answered.Code, text)
	}
}
