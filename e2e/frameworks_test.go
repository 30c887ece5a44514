package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// frameworkPrograms names the program in testdata/frameworks for each framework of the page. It
// runs once for each driver. For a number, a UUID and a string as the id, it sets an order's state
// to that id and publishes: first with a rollback, then with a commit.
var frameworkPrograms = map[string]struct {
	file    string
	drivers []string
}{
	"Django":     {"with_django.py", []string{"psycopg", "psycopg2", "server_side_binding"}},
	"SQLAlchemy": {"with_sqlalchemy.py", []string{"psycopg", "psycopg2", "asyncpg"}},
	"asyncpg":    {"with_asyncpg.py", []string{"asyncpg"}},
	"Spring":     {"WithJPA.java", []string{"jdbc"}},
	"Hibernate":  {"WithJPA.java", []string{"jdbc"}},
	"Rails":      {"with_rails.rb", []string{"pg"}},
}

const (
	frameworkUUID = "018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"
	frameworkData = `{"note": "it's 100%s :id ? $1 \\", "amount": 4200}`
	oneOrder      = "CREATE TABLE orders (id INTEGER PRIMARY KEY, state TEXT); INSERT INTO orders VALUES (1, 'new')"
)

// frameworkCall is a call of the table "Frameworks". It replaces PUBLISH in a program.
type frameworkCall string

// documentedFrameworks returns the table's rows by name.
func documentedFrameworks(t *testing.T) map[string]frameworkCall {
	t.Helper()
	page, err := os.ReadFile("../docs/languages.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]frameworkCall{}
	row := regexp.MustCompile("(?m)^\\| (.+) \\| `(.*events\\.publish.*)` \\|$")
	for _, cells := range row.FindAllStringSubmatch(string(page), -1) {
		rows[cells[1]] = frameworkCall(cells[2])
	}
	if len(rows) != len(frameworkPrograms) {
		t.Fatalf("the page has %d frameworks, and the test %d", len(rows), len(frameworkPrograms))
	}
	return rows
}

// with returns the call with more arguments. Each ? in them is bound to the id.
func (c frameworkCall) with(arguments string) frameworkCall {
	placeholder := regexp.MustCompile(`'order', (\S+),`).FindStringSubmatch(string(c))[1]
	return frameworkCall(strings.NewReplacer(
		`)"`, ", "+strings.ReplaceAll(arguments, "?", placeholder)+`)"`,
		"id, data", "id, data"+strings.Repeat(", id", strings.Count(arguments, "?")), // if positional
	).Replace(string(c)))
}

// run runs a program of testdata/frameworks with this call.
func (c frameworkCall) run(t *testing.T, db *pgtest.DB, file string, args ...string) {
	t.Helper()
	source, err := os.ReadFile(filepath.Join("testdata", "frameworks", file))
	if err != nil {
		t.Fatal(err)
	}
	program := strings.ReplaceAll(string(source), "PUBLISH", string(c))
	var cmd *exec.Cmd
	switch filepath.Ext(file) {
	case ".java":
		cmd = documented.Java(t, installed.Jars(t, "hibernate"), program)
	case ".rb":
		documented.Require(t, "ruby")
		cmd = documented.Command(t, "ruby", program)
	default:
		cmd = documented.Command(t, "python", program)
	}
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = append(shopEnvironment(shopAddress(t, db)), "UUID="+frameworkUUID, "DATA="+frameworkData)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// TestFrameworks runs each call as it is printed, and again with optional arguments.
func TestFrameworks(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	rows := documentedFrameworks(t)
	const optional = "correlation_id => CAST(? AS text), attributes => jsonb_build_object('tenant', CAST(? AS text)), lock_aggregate => true"
	var want []string
	for _, id := range []string{"42", frameworkUUID, "ord_9s6XK"} {
		event := fmt.Sprint("order ", outbox.AggregateID("order", id), " OrderPaid ", frameworkData)
		want = append(want, event, event+" "+id+" "+id)
	}
	for name, program := range frameworkPrograms {
		for _, driver := range program.drivers {
			t.Run(name+" with "+driver, func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				db.Exec(t, oneOrder)
				calls := rows[name] + "; " + rows[name].with(optional)
				calls.run(t, db, program.file, driver)
				var got []string
				err := db.Pool.QueryRow(t.Context(), `SELECT ARRAY(
					SELECT concat_ws(' ', aggregate_type, aggregate_id, event_type, payload -> 'data',
						payload #>> '{metadata,correlation_id}', payload #>> '{metadata,cloudevent,tenant}')
					FROM events.outbox ORDER BY id)`).Scan(&got)
				if err != nil || !slices.Equal(got, want) {
					t.Errorf("got the events %q, want %q, %v", got, want, err)
				}
			})
		}
	}
}

// An order's last event agrees with its row, although the ORM sends the UPDATE only at the commit.
func TestFrameworksKeepOrder(t *testing.T) {
	tier.In(t, tier.Frameworks)
	t.Parallel()
	call := documentedFrameworks(t)["SQLAlchemy"]
	for name, tt := range map[string]struct {
		call          frameworkCall
		events, state string
	}{
		"as printed":    {call, "cancelled paid", "paid"},
		"with the lock": {call.with("lock_aggregate => true"), "paid cancelled", "cancelled"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, oneOrder)
			tt.call.run(t, db, "two_writers.py")
			var events, state string
			err := db.Pool.QueryRow(t.Context(),
				"SELECT string_agg(payload ->> 'data', ' ' ORDER BY id), (SELECT state FROM orders) FROM events.outbox").Scan(&events, &state)
			if err != nil || events != tt.events || state != tt.state {
				t.Errorf("after the events %q the order is %s, want %q and %s: %v", events, state, tt.events, tt.state, err)
			}
		})
	}
}
