package pgtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// AwaitWaiter is SQL that returns when another session waits for a lock of the one that runs it.
const AwaitWaiter = `DO $$ BEGIN
	WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP
		PERFORM pg_sleep(0.005);
	END LOOP;
END $$;`

// Exec runs SQL as the superuser, and fails the test on an error.
func (d *DB) Exec(t testing.TB, sql string, args ...any) {
	t.Helper()
	if _, err := d.Pool.Exec(context.WithoutCancel(t.Context()), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// SetDefaults applies settings, such as "lock_timeout = '1s'", to future sessions of the database.
func (d *DB) SetDefaults(t testing.TB, settings ...string) {
	t.Helper()
	var sql strings.Builder
	for _, s := range settings {
		fmt.Fprintf(&sql, "ALTER DATABASE %s SET %s;", pgx.Identifier{d.Name}.Sanitize(), s)
	}
	d.Exec(t, sql.String())
}

// BackslashEscapes reports whether the server lets standard_conforming_strings be turned off, which
// PostgreSQL 19 does not.
func (d *DB) BackslashEscapes(t testing.TB) (allowed bool) {
	t.Helper()
	err := d.Pool.QueryRow(t.Context(), "SELECT current_setting('server_version_num')::int < 190000").Scan(&allowed)
	expect.NoError(t, err)
	return allowed
}

// AsRole creates a role without privileges. It returns the role's name and a copy of d whose URL
// uses that role. The pool still connects as the superuser.
func (d *DB) AsRole(t testing.TB) (role string, as *DB) {
	t.Helper()
	role = "role_" + strings.ToLower(rand.Text())
	d.Exec(t, "CREATE ROLE "+role+" LOGIN PASSWORD 'secret'")
	t.Cleanup(func() {
		d.Exec(t, "SET statement_timeout = 0; SET lock_timeout = 0; DROP OWNED BY "+role+" CASCADE; DROP ROLE "+role)
	})
	u, err := url.Parse(d.URL)
	expect.NoError(t, err)
	u.User = url.UserPassword(role, "secret")
	return role, d.At(u.String())
}

// AsWorker is AsRole for a role that has all privileges on the outbox, and owns nothing.
func (d *DB) AsWorker(t testing.TB) (role string, as *DB) {
	t.Helper()
	role, as = d.AsRole(t)
	d.Exec(t, fmt.Sprintf(`GRANT USAGE ON SCHEMA events TO %s; GRANT ALL ON ALL TABLES IN SCHEMA events TO %[1]s;
		GRANT ALL ON ALL SEQUENCES IN SCHEMA events TO %[1]s; GRANT ALL ON ALL FUNCTIONS IN SCHEMA events TO %[1]s`, role))
	return role, as
}

// At returns a copy of d with a different URL and the same pool.
func (d *DB) At(address string) *DB {
	return &DB{&testdb.DB{Name: d.Name, URL: address, Pool: d.Pool}}
}

// Unsendable is an SQL expression for a JSON value that a WIN1252 database can store but cannot
// send as UTF-8. Reading it fails immediately, whereas a value of over 1 GB of text takes seconds
// to fail.
const Unsendable = `to_jsonb(chr(129))`

// Encoded returns a new, empty database with the given encoding.
func Encoded(t testing.TB, encoding string) *DB {
	t.Helper()
	d := EmptyDatabase(t)
	name := pgx.Identifier{d.Name}.Sanitize()
	outside := d.At(strings.Replace(d.URL, d.Name, "postgres", 1)).Connect(t)
	d.Pool.Reset()
	for _, sql := range []string{"DROP DATABASE " + name + " WITH (FORCE)", "CREATE DATABASE " + name + " ENCODING " + encoding + " LOCALE 'C' TEMPLATE template0"} {
		if _, err := outside.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	return d
}

// Client runs a client program from the server's installation, such as pg_dump, on the database.
func (d *DB) Client(t testing.TB, program string, args ...string) (output string) {
	t.Helper()
	var folder string
	expect.NoError(t, d.Pool.QueryRow(t.Context(), "SELECT setting FROM pg_config WHERE name = 'BINDIR'").Scan(&folder))
	path := installed.Program(t, filepath.Join(folder, program))
	server, err := pgx.ParseConfig(d.URL)
	expect.NoError(t, err)
	// Use separate flags, because pg_repack does not accept a URL.
	address := []string{"--host=" + server.Host, fmt.Sprint("--port=", server.Port), "--username=" + server.User, "--dbname=" + server.Database}
	command := exec.CommandContext(t.Context(), path, append(address, args...)...)
	command.Env = append(command.Environ(), "PGPASSWORD="+server.Password)
	out, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}
	return string(out)
}
