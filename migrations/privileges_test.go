package migrations_test

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

// lastOpenVersion is the last schema whose SECURITY DEFINER functions PUBLIC could execute.
const lastOpenVersion = 18

// definer is a SECURITY DEFINER function.
type definer struct {
	Name      string // with its schema
	IsTrigger bool
	Public    bool // PUBLIC may execute it
	Settings  []string
	Body      string
}

func definers(t *testing.T, db *pgtest.DB) []definer {
	t.Helper()
	rows, _ := db.Pool.Query(t.Context(), `
		SELECT pronamespace::regnamespace || '.' || proname, prorettype = 'trigger'::regtype,
		       has_function_privilege('public', oid, 'EXECUTE'), proconfig, prosrc
		FROM pg_proc WHERE prosecdef ORDER BY 1`)
	functions, err := pgx.CollectRows(rows, pgx.RowToStructByPos[definer])
	if err != nil || len(functions) == 0 {
		t.Fatalf("%d SECURITY DEFINER functions: %v", len(functions), err)
	}
	return functions
}

func assertClosedToPublic(t *testing.T, db *pgtest.DB) {
	t.Helper()
	for _, function := range definers(t, db) {
		if function.Public {
			t.Errorf("PUBLIC may execute %s", function.Name)
		}
	}
}

// busy returns a database in which no function can return early because a table is empty. It is
// migrated without the repair, which would hide a missing REVOKE.
func busy(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	if err := migrations.UpTo(t.Context(), config(t, db), migrations.Latest); err != nil {
		t.Fatal(err)
	}
	if _, err := audit.Create(t.Context(), db.Pool); err != nil {
		t.Fatal(err)
	}
	exec(t, db, insert,
		"INSERT INTO events.outbox_group (name, number) VALUES ('billing', 1)",
		"INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('billing/mail', 'billing', '-infinity')",
		"INSERT INTO events.outbox_mark VALUES ('billing/mail', 0, set_bit(0::bit(1024), 1, 1))",
		"INSERT INTO events.outbox_receipt VALUES (1, 'billing/mail')",
		`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
			SELECT id, 'billing/mail', aggregate_type, aggregate_id, false FROM events.outbox`,
		"SELECT events.schedule('due', now(), 'order', 1, 'Reminded')")
	return db
}

// grantee returns a role that may execute a function, and its view of the database.
func grantee(t *testing.T, db *pgtest.DB, function string) *pgtest.DB {
	t.Helper()
	role, asRole := db.AsRole(t)
	exec(t, db, "REVOKE ALL ON ALL TABLES IN SCHEMA events FROM "+role,
		"GRANT USAGE ON SCHEMA events TO "+role, "GRANT EXECUTE ON FUNCTION "+function+" TO "+role)
	return asRole
}

// TestSecurityDefinerRules checks every SECURITY DEFINER function, including future ones, against
// the rules at the top of 00019_security_definer.sql.
func TestSecurityDefinerRules(t *testing.T) {
	t.Parallel()

	t.Run("PUBLIC may not execute it, and its search path is fixed", func(t *testing.T) {
		t.Parallel()
		db := busy(t)
		for _, mode := range migrations.NotifyModes {
			exec(t, db, fmt.Sprintf("SELECT events.outbox_set_notify('%s')", mode))
			assertClosedToPublic(t, db)
			for _, function := range definers(t, db) {
				fixed := slices.Contains(function.Settings, "search_path=pg_catalog, pg_temp")
				if !fixed && !needsNoSearchPath(function.Body) {
					t.Errorf("in mode %s, %s depends on its caller's search path", mode, function.Name)
				}
			}
		}
	})

	t.Run("a trigger function reads no row of another table", func(t *testing.T) {
		t.Parallel()
		db := busy(t)
		readsRow := regexp.MustCompile(`(?i)\b(NEW|OLD)\b`)
		const progress = `SELECT concat((SELECT count(*) FROM events.outbox_mark), (SELECT count(*) FROM events.outbox_receipt),
			(SELECT count(*) FROM events.outbox_owed))`
		before := query[string](t, db, progress)
		caller := grantee(t, db, "events.outbox_schema_version")
		for _, function := range definers(t, db) {
			if !function.IsTrigger {
				continue
			}
			unguarded, _, _ := strings.Cut(function.Body, "TG_RELID")
			if readsRow.MatchString(unguarded) {
				t.Errorf("%s reads a row before it checks TG_RELID", function.Name)
			}
			// The table has none of our columns and no transition table, so any read fails.
			exec(t, db, "GRANT EXECUTE ON FUNCTION "+function.Name+" TO "+config(t, caller).User)
			_, err := caller.Pool.Exec(t.Context(), fmt.Sprintf(`
				CREATE TEMP TABLE mine (other INTEGER) ON COMMIT DROP;
				INSERT INTO mine VALUES (1);
				CREATE TRIGGER each_row AFTER INSERT OR UPDATE OR DELETE ON mine FOR EACH ROW EXECUTE FUNCTION %[1]s();
				CREATE TRIGGER each_statement AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON mine EXECUTE FUNCTION %[1]s();
				INSERT INTO mine VALUES (2); UPDATE mine SET other = 3; DELETE FROM mine; TRUNCATE mine`, function.Name))
			if err != nil {
				t.Errorf("%s on another table: %v", function.Name, err)
			}
			if query[string](t, db, progress) != before {
				t.Fatalf("%s on another table changed the subscribers' progress", function.Name)
			}
		}
	})

	t.Run("any other function fires no deferred trigger of its caller", func(t *testing.T) {
		t.Parallel()
		arguments := map[string]string{"events.outbox_complete": "1, 'billing/mail'", "events.outbox_move_due": "", "events.outbox_record_endpoint": ""}
		db := busy(t)
		caller := grantee(t, db, "events.outbox_schema_version")
		conn := caller.Connect(t)
		_, err := conn.Exec(t.Context(), `
			CREATE TEMP TABLE mine (other INTEGER);
			CREATE FUNCTION pg_temp.check_role() RETURNS trigger LANGUAGE plpgsql
			AS $$ BEGIN ASSERT current_user = session_user, 'the trigger runs as ' || current_user; RETURN NULL; END $$;
			CREATE CONSTRAINT TRIGGER check_role AFTER INSERT ON mine INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION pg_temp.check_role()`)
		if err != nil {
			t.Fatal(err)
		}
		for _, function := range definers(t, db) {
			if function.IsTrigger {
				continue
			}
			values, known := arguments[function.Name]
			if !known {
				t.Errorf("add the arguments of a call of %s to this test", function.Name)
				continue
			}
			exec(t, db, "GRANT EXECUTE ON FUNCTION "+function.Name+" TO "+config(t, caller).User)
			_, err := conn.Exec(t.Context(), "INSERT INTO mine VALUES (1); SELECT "+function.Name+"("+values+")")
			if err != nil {
				t.Errorf("%s: %v", function.Name, err)
			}
		}
	})
}

// needsNoSearchPath reports whether a body has only keywords, literals, variables, columns, and
// names with a schema. Such a body has no operator, table or type that a search path finds.
func needsNoSearchPath(body string) bool {
	harmless := regexp.MustCompile(strings.Join([]string{
		`--.*|x?'[^']*'|:=|::(integer|int|boolean)\b|(::)?pg_catalog\.\w+|OPERATOR\(pg_catalog\.[=<>]+\)`,
		`\bevents\.\w+|\bNEW\.\w+|\b(state|at_commit|postpones|drawn|NEW|TG_RELID)\b|[\s(),;\[\]]`,
		`\b(\d+|DECLARE|BIGINT|BOOLEAN|BEGIN|END|IF|THEN|ELSIF|ELSE|IS|NOT|NULL|AND|OR|PERFORM|RETURN|(?i:true|false))\b`,
		`\b(CASE\s+WHEN|EXCEPTION WHEN \w+|ANY|INSERT INTO|VALUES|id, aggregate_id, is_last)\b`,
	}, "|"))
	return harmless.ReplaceAllString(body, "") == ""
}

// TestTriggerFromBeforeTheUpgrade covers a trigger that a role has created while PUBLIC could
// execute the function. PostgreSQL goes on firing it after the REVOKE.
func TestTriggerFromBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	db := busy(t)
	exec(t, db, "GRANT EXECUTE ON FUNCTION events.outbox_keep_owed TO PUBLIC")
	conn := grantee(t, db, "events.outbox_schema_version").Connect(t)
	_, err := conn.Exec(t.Context(), `
		CREATE TYPE pg_temp.word AS ENUM ('Placed');
		CREATE FUNCTION pg_temp.spell(pg_temp.word) RETURNS text LANGUAGE plpgsql
		AS $$ BEGIN RAISE 'the cast runs as %', current_user; END $$;
		CREATE CAST (pg_temp.word AS text) WITH FUNCTION pg_temp.spell AS IMPLICIT;
		CREATE TEMP TABLE mine (id bigint, event_type pg_temp.word, aggregate_type text, aggregate_id uuid,
			published_at timestamptz, next_retry_at timestamptz);
		CREATE TRIGGER mine BEFORE DELETE ON mine FOR EACH ROW EXECUTE FUNCTION events.outbox_keep_owed();
		INSERT INTO mine (id, event_type) VALUES (1, 'Placed')`)
	if err != nil {
		t.Fatal(err)
	}
	up(t, db)
	deleted, err := conn.Exec(t.Context(), "DELETE FROM mine")
	if err != nil || deleted.RowsAffected() != 1 {
		t.Errorf("%s: %v", deleted, err)
	}
}

// TestFormerTableKeepsOwedEvents covers the time between a swap and its repair, in which a DELETE
// on the former table would cascade to the owed rows.
func TestFormerTableKeepsOwedEvents(t *testing.T) {
	t.Parallel()
	db := busy(t)
	exec(t, db, likeAll+fill+swap, "DELETE FROM events.outbox_old")
	if n := query[int](t, db, "SELECT count(*) FROM events.outbox_owed"); n != 1 {
		t.Errorf("%d owed rows are left, want 1", n)
	}
}

// TestWorkersKeepExecute starts from roles without function grants, which have relied on PUBLIC.
func TestWorkersKeepExecute(t *testing.T) {
	t.Parallel()
	const open = "GRANT EXECUTE ON FUNCTION events.outbox_move_due, events.outbox_keep_owed TO PUBLIC"
	changes := map[string]func(*testing.T, *pgtest.DB){
		"the upgrade": func(t *testing.T, db *pgtest.DB) {
			down(t, db, lastOpenVersion)
			exec(t, db, open)
			if err := migrations.UpTo(t.Context(), config(t, db), migrations.Latest); err != nil {
				t.Fatal(err)
			}
		},
		"the repair of a privilege": func(t *testing.T, db *pgtest.DB) {
			exec(t, db, open)
			repair(t, db)
		},
		"the repair of a function": func(t *testing.T, db *pgtest.DB) {
			exec(t, db, "DROP FUNCTION events.outbox_move_due")
			repair(t, db)
		},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			roles := []struct {
				name, grant string
				isWorker    bool
			}{
				{db.Name + "_worker", "INSERT ON events.outbox_subscriber", true},
				{db.Name + "_writer", "pg_write_all_data", true},
				{db.Name + "_viewer", "SELECT ON events.outbox_subscriber", false},
			}
			for _, role := range roles {
				createRole(t, db, role.name)
				exec(t, db, "GRANT "+role.grant+" TO "+role.name)
			}
			change(t, db)
			assertClosedToPublic(t, db)
			for _, role := range roles {
				const may = "SELECT has_function_privilege($1, $2, 'EXECUTE')"
				if got := query[bool](t, db, may, role.name, "events.outbox_move_due()"); got != role.isWorker {
					t.Errorf("with %s, EXECUTE on outbox_move_due is %t", role.grant, got)
				}
				if query[bool](t, db, may, role.name, "events.outbox_keep_owed()") {
					t.Errorf("with %s, a role may execute a trigger function", role.grant)
				}
			}
		})

		t.Run(name+" where every role is a worker", func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			exec(t, db, "GRANT ALL ON ALL TABLES IN SCHEMA events TO PUBLIC")
			change(t, db)
			for _, function := range definers(t, db) {
				isNew := name == "the upgrade" && function.Name == "events.outbox_record_endpoint"
				if function.Public != (function.Name == "events.outbox_move_due" || isNew) {
					t.Errorf("EXECUTE of PUBLIC on %s is %t", function.Name, function.Public)
				}
			}
			if done := repair(t, db); done != "" {
				t.Errorf("a further repair did:\n%s", done)
			}
		})
	}
}

func createRole(t *testing.T, db *pgtest.DB, name string) {
	t.Helper()
	exec(t, db, "CREATE ROLE "+name)
	t.Cleanup(func() {
		_, err := db.Pool.Exec(context.Background(), "DROP OWNED BY "+name+"; DROP ROLE "+name)
		if err != nil {
			t.Error(err)
		}
	})
}

func TestRepairClosesFunctions(t *testing.T) {
	t.Parallel()

	t.Run("of a dump that was restored without privileges", func(t *testing.T) {
		t.Parallel()
		dump := filepath.Join(t.TempDir(), "dump")
		used(t).Client(t, "pg_dump", "-Fc", "-f", dump)
		db := pgtest.EmptyDatabase(t)
		db.Client(t, "pg_restore", "--no-privileges", dump)
		differences, err := migrations.Check(t.Context(), config(t, db))
		if err != nil || len(differences) != len(definers(t, db)) {
			t.Errorf("differences: %v, %v", differences, err)
		}
		done := repair(t, db)
		assertClosedToPublic(t, db)
		for _, want := range []string{
			"repaired EXECUTE on function events.outbox_keep_owed(), which was granted to PUBLIC",
			"grant it to each role that runs TypedTx handlers",
		} {
			if !strings.Contains(done, want) {
				t.Errorf("it did:\n%s\nand not: %s", done, want)
			}
		}
	})

	t.Run("that it creates, before any other session can call them", func(t *testing.T) {
		t.Parallel()
		db := used(t)
		functions := definers(t, db)
		for _, function := range functions {
			exec(t, db, "DROP FUNCTION "+function.Name+" CASCADE")
		}
		err := migrations.Up(t.Context(), config(t, db), func(string) { assertClosedToPublic(t, db) })
		if err != nil {
			t.Fatal(err)
		}
		if got := definers(t, db); len(got) != len(functions) {
			t.Errorf("%d functions, want %d", len(got), len(functions))
		}
	})

	t.Run("and leaves a function of the user's alone", func(t *testing.T) {
		t.Parallel()
		db := used(t)
		exec(t, db, "CREATE FUNCTION events.outbox_mine() RETURNS INTEGER LANGUAGE sql SECURITY DEFINER AS 'SELECT 1'")
		if done := repair(t, db); done != "" {
			t.Errorf("it did:\n%s", done)
		}
	})
}
