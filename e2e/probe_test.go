package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// readiness is the answer to a probe.
type readiness struct {
	Status, Role, Reason string
	Degraded             bool
}

// probe sends h a readiness probe, and returns the status code and the decoded body.
func probe(t *testing.T, h http.Handler) (int, readiness) {
	t.Helper()
	recorder := httptest.NewRecorder()
	h.ServeHTTP(recorder, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	var body readiness
	if err := json.Unmarshal(recorder.Body.Bytes(), &body); err != nil {
		t.Fatalf("%v: %s", err, recorder.Body)
	}
	return recorder.Code, body
}

// Replicas of the old build must stay ready while a newer build is rolled out.
func TestReadyWhileANewerBuildHasMigrated(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	events, handler := collect()
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
	version := func(v int) {
		t.Helper()
		sql := fmt.Sprintf("CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT %d'", v)
		if _, err := db.Pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	if code, body := probe(t, w.ReadyHandler()); code != 200 || body.Status != "ready" || body.Role != "owner" || body.Degraded {
		t.Errorf("before: %d %+v", code, body)
	}

	version(migrations.Latest + 1)
	for range 3 {
		if err := w.Check(t.Context()); err != nil {
			t.Errorf("Check: %v", err)
		}
	}
	want := fmt.Sprintf("the outbox schema is newer than this build: it has version %d, this build knows %d; use a newer outbox", migrations.Latest+1, migrations.Latest)
	if h := w.Health(); !h.Degraded || h.Reason != want {
		t.Errorf("degraded %v, %q, want %q", h.Degraded, h.Reason, want)
	}
	if code, body := probe(t, w.ReadyHandler()); code != 200 || body.Status != "ready" || !body.Degraded || body.Reason != want {
		t.Errorf("%d %+v", code, body)
	}
	id := publish1(t, db.Pool, newMessage("Placed"))
	if e := receive(t, events); e.ID != id {
		t.Errorf("delivered %d, want %d", e.ID, id)
	}
	if n := strings.Count(w.log.String(), `"newer_schema"`); n != 1 {
		t.Errorf("logged %d times", n)
	}

	version(migrations.Latest)
	if code, body := probe(t, w.ReadyHandler()); code != 200 || body.Degraded {
		t.Errorf("after the migration was taken back: %d %+v", code, body)
	}
	version(migrations.Latest - 1)
	if err := w.Check(t.Context()); !errors.Is(err, outbox.ErrNotMigrated) {
		t.Errorf("on an older schema: %v", err)
	}
	if code, _ := probe(t, w.ReadyHandler()); code != 503 {
		t.Errorf("on an older schema: %d", code)
	}
}

func TestProbesOfAWorkerThatHasEnded(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL}, subscribeByName("test"))
	if err := w.stop(); err != nil {
		t.Fatal(err)
	}
	if code, body := probe(t, w.ReadyHandler()); code != 503 || body.Status != "not ready" || body.Reason != "the worker is not running" {
		t.Errorf("%d %+v", code, body)
	}
	if code, body := probe(t, w.LiveHandler()); code != 200 || body.Status != "alive" {
		t.Errorf("%d %+v", code, body)
	}
}
