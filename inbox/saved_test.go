package inbox_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

func TestBodiesInEveryForm(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	in := newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true})
	const data = "{\n\"name\": \"café 😀\"\n}\n"
	for form := range saved.Forms("") {
		const event = `{"id": "ID", "source": "/shop", "type": "Paid", "data": ` + data + "}"
		for kind, body := range map[string]string{"json": data, "cloudevents+json": event, "cloudevents-batch+json": "[" + event + "]"} {
			id := kind + ", " + form
			r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(saved.Forms(strings.Replace(body, "ID", id, 1))[form]))
			r.Header = http.Header{"Content-Type": {"application/" + kind}, "Ce-Id": {id}, "Ce-Source": {"/shop"}, "Ce-Type": {"Paid"}}
			answer := httptest.NewRecorder()
			in.ServeHTTP(answer, r)
			var same bool
			err := db.Pool.QueryRow(t.Context(), "SELECT payload->'data' = $1 FROM events.outbox WHERE payload#>>'{metadata,causation_id}' = $2", data, id).Scan(&same)
			if answer.Code != http.StatusNoContent || !same {
				t.Errorf("%s: %d %s, %v", id, answer.Code, answer.Body, err)
			}
		}
	}
}

func TestUnreadableBodiesAreRefused(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	in := newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true})
	const event = `{"id": "1", "source": "/shop", "type": "Paid", "data": 1}`
	for kind, body := range map[string]string{"json": `"text"`, "cloudevents+json": event, "cloudevents-batch+json": "[" + event + "]"} {
		for name, form := range saved.UnreadableForms(body + "\n") {
			r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(form.Content))
			r.Header = http.Header{"Content-Type": {"application/" + kind}, "Ce-Id": {"1"}, "Ce-Source": {"/shop"}, "Ce-Type": {"Paid"}}
			if got := answer(in, r); got.Code/100 != 4 || !strings.Contains(got.Body.String(), form.Cause) {
				t.Errorf("%s, %s: %d %s", kind, name, got.Code, got.Body)
			}
		}
	}
	if stored := events(t, db); len(stored) > 0 {
		t.Errorf("stored %+v", stored)
	}
}
