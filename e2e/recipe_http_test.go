package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func TestDocumentedHTTPServer(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	page := recipeBlocks(t, "recipes/http-server.md")
	readme := exampleBlocks(t, "HTTP server")
	program := buildExample(t, "http-server", page["go"]...)
	db := pgtest.Database(t)
	db.Exec(t, documented.Read(t, "../examples/http-server/schema.sql"))
	shop := startRecipe(t, program, "DATABASE_URL="+db.URL, "ADDR=127.0.0.1:0")
	shop.prints("… serving on …")
	address := regexp.MustCompile(`serving on (\S+)`).FindStringSubmatch(shop.output.String())[1]

	request := func(method, path string, wantStatus int, wantBody string) error {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+address+path, nil)
		if err != nil {
			return err
		}
		r.Close = true
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer func() { _ = response.Body.Close() }()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != wantStatus || !documented.Shows(wantBody, string(body)) {
			return fmt.Errorf("%s: %s: %s", path, response.Status, body)
		}
		return err
	}
	pgtest.Eventually(t, func() error { return request(http.MethodGet, "/readyz", http.StatusOK, readme["json"][0]) })
	if err := request(http.MethodPost, "/orders/42", http.StatusCreated, ""); err != nil {
		t.Fatal(err)
	}
	waitForResult(t, db, "TABLE receipts", "42")

	t.Run("a failed server stops the worker", func(t *testing.T) {
		failed := startRecipe(t, program, "DATABASE_URL="+pgtest.Database(t).URL, "ADDR="+address)
		failed.exitsWith(1)
		failed.prints("… address already in use")
	})
	t.Run("a failed worker ends the program", func(t *testing.T) {
		pooler := db.PgBouncer(t, "pool_mode = transaction")
		failed := startRecipe(t, program, "DATABASE_URL="+pooler.URL, "ADDR=127.0.0.1:0")
		failed.exitsWith(1)
		failed.prints("… waiting for the worker to stop\n… pooler in transaction mode…")
	})

	// Table locks keep a request and a handler in progress during the shutdown.
	releaseRequest := blockInserts(t, db, "orders")
	releaseHandler := blockInserts(t, db, "receipts")
	responded := make(chan error, 1)
	go func() { responded <- request(http.MethodPost, "/orders/43", http.StatusCreated, "") }()
	waitForResult(t, db, `SELECT count(*) FROM pg_stat_activity
		WHERE datname = current_database() AND query LIKE 'INSERT INTO orders%' AND wait_event_type = 'Lock'`, "1")
	shop.terminate()
	shop.prints("… waiting for requests to finish")

	// The worker still starts handlers while the server waits for the request.
	db.Exec(t, `SELECT events.publish('order', 44, 'OrderPlaced', '{"id": "44"}')`)
	shop.prints(`… writing the receipt for order "44"`)
	releaseRequest()
	if err := <-responded; err != nil {
		t.Fatal(err)
	}
	shop.prints("… waiting for the worker to stop")
	releaseHandler()
	shop.exitsWith(0)
	shop.prints(readme["text"][0])
	waitForResult(t, db, "SELECT count(*) FROM receipts WHERE order_id = '44'", "1")
}

// blockInserts makes writers of a table wait until release is called.
func blockInserts(t *testing.T, db *pgtest.DB, table string) (release func()) {
	t.Helper()
	conn := db.Connect(t)
	if _, err := conn.Exec(t.Context(), "BEGIN; LOCK "+table+" IN SHARE MODE"); err != nil {
		t.Fatal(err)
	}
	return func() {
		if _, err := conn.Exec(t.Context(), "ROLLBACK"); err != nil {
			t.Fatal(err)
		}
	}
}
