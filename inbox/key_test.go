package inbox_test

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestSubjectIsTheOwnKey(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	r := httptest.NewRequest("POST", "/", strings.NewReader(`{"specversion": "1.0", "id": "1", "source": "/orders", "type": "Paid", "subject": "17", "data": 1}`))
	r.Header.Set("Content-Type", "application/cloudevents+json")
	w := httptest.NewRecorder()
	newInbox(t, inbox.Config{DB: db.Pool}).ServeHTTP(w, r)
	if stored, err := admin.Read(t.Context(), db.Pool, []int64{1}); err != nil || len(stored) != 1 || stored[0].Aggregate() != "/orders/17" {
		t.Errorf("%d %s: %+v, %v", w.Code, w.Body, stored, err)
	}
}
