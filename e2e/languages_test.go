package e2e_test

import (
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// refuseCommit makes the COMMIT of a transaction fail if it has updated an order.
const refuseCommit = `
CREATE FUNCTION refuse() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;
CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE ON orders DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()`

var (
	numberID = regexp.MustCompile(`\b42(L|_i64)?\b`)
	headings = map[string]string{
		"js": "Node.js", "python": "Python", "java": "Java", "ruby": "Ruby", "php": "PHP", "rust": "Rust", "sql": "SQL",
	}
)

// TestLanguages runs the examples of docs/languages.md, and the SQL example of docs/publishing.md,
// with ids that are numbers and texts.
func TestLanguages(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	code := documented.Code(t, "../docs/languages.md")
	code["SQL"] = map[string]string{"sql": recipeBlocks(t, "publishing.md")["sql"][0]}
	for language, heading := range headings {
		program := code[heading][language]
		t.Run("in "+language, func(t *testing.T) {
			t.Parallel()
			documented.Require(t, language)
			db, run := payOrder(t, language, program, "BIGINT", "42")
			db.Exec(t, refuseCommit)
			err := run()
			if err == nil || !strings.Contains(err.Error(), "refused") {
				t.Errorf("after a refused COMMIT: %v", err)
			}
			wantEvent(t, db, "42", "OrderPaid", paidEnvelope)

			quote := `"`
			if language == "sql" {
				quote = "'"
			}
			program = numberID.ReplaceAllString(program, quote+"ord_9s6XK"+quote)
			payOrder(t, language, strings.ReplaceAll(program, "::bigint", "::text"), "TEXT", "ord_9s6XK")
		})
	}
	t.Run("in a trigger", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		_, err := db.Pool.Exec(t.Context(), "CREATE TABLE orders (id BIGINT, amount INTEGER);"+code["A trigger"]["sql"]+"; INSERT INTO orders VALUES (42, 4200)")
		if err != nil {
			t.Fatal(err)
		}
		wantEvent(t, db, "42", "OrderPlaced", `{"data": {"id": 42, "amount": 4200}, "version": 1, "metadata": {}}`)
	})
}

const paidEnvelope = `{"data": {"amount": 4200}, "version": 1, "metadata": {"publisher": "shop"}}`

// payOrder runs a program on a new database. It returns a function that runs the program again.
func payOrder(t *testing.T, language, program, idType, id string) (db *pgtest.DB, run func() error) {
	t.Helper()
	db = pgtest.Database(t)
	if _, err := db.Pool.Exec(t.Context(), fmt.Sprintf("CREATE TABLE orders (id %s, paid BOOLEAN); INSERT INTO orders VALUES ('%s')", idType, id)); err != nil {
		t.Fatal(err)
	}
	run = runner(t, db, language, program)
	if err := run(); err != nil {
		t.Fatal(err)
	}
	var paid bool
	if err := db.Pool.QueryRow(t.Context(), "SELECT paid FROM orders").Scan(&paid); err != nil || !paid {
		t.Errorf("the order is not paid: %v", err)
	}
	wantEvent(t, db, id, "OrderPaid", paidEnvelope)
	return db, run
}

// runner returns a function that runs a program on a database, as the service "shop".
func runner(t *testing.T, db *pgtest.DB, language, program string) func() error {
	t.Helper()
	address := shopAddress(t, db)
	if language == "sql" {
		return func() error {
			conn, err := pgx.Connect(t.Context(), address.String())
			if err != nil {
				return err
			}
			defer conn.Close(t.Context())
			_, err = conn.Exec(t.Context(), program)
			return err
		}
	}
	cmd := documented.Command(t, language, program)
	cmd.Env = shopEnvironment(address)
	return func() error {
		again := *cmd
		if out, err := again.CombinedOutput(); err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	}
}

// shopAddress returns the URL with which the service "shop" connects to a database.
func shopAddress(t *testing.T, db *pgtest.DB) *url.URL {
	t.Helper()
	// Use TCP, because not every client supports Unix sockets.
	address, err := url.Parse(db.Through(t, db.Proxy(t)))
	if err != nil {
		t.Fatal(err)
	}
	query := address.Query()
	query.Set("application_name", "shop")
	address.RawQuery = query.Encode()
	return address
}

// shopEnvironment returns an environment that has the address in the format of each driver.
func shopEnvironment(address *url.URL) []string {
	name := strings.TrimPrefix(address.Path, "/")
	user := address.User.Username()
	host := address.Hostname()
	port := address.Port()
	password, _ := address.User.Password()
	return append(os.Environ(), "DATABASE_URL="+address.String(),
		fmt.Sprintf("JDBC_DATABASE_URL=jdbc:postgresql://%s:%s/%s?user=%s&password=%s&ApplicationName=shop", host, port, name, user, password),
		fmt.Sprintf("DATABASE_DSN=pgsql:host=%s;port=%s;dbname=%s;user=%s;password='%s';application_name=shop", host, port, name, user, password))
}

// wantEvent checks the only event of an order in the outbox.
func wantEvent(t *testing.T, db *pgtest.DB, order, eventType, envelope string) {
	t.Helper()
	rows, err := db.Pool.Query(t.Context(), "SELECT concat_ws(' ', aggregate_type, aggregate_id, event_type, payload #- '{metadata,aggregate_key}') FROM events.outbox")
	if err != nil {
		t.Fatal(err)
	}
	got, err := pgx.CollectRows(rows, pgx.RowTo[string])
	want := fmt.Sprint("order ", outbox.AggregateID("order", order), " ", eventType, " ", envelope)
	if err != nil || len(got) != 1 || got[0] != want {
		t.Errorf("got the events %q, want %q, %v", got, want, err)
	}
}
