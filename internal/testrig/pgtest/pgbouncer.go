package pgtest

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/testrig/installed"
)

// PgBouncer is a running PgBouncer.
type PgBouncer struct {
	URL     string // the URL of the test's database through PgBouncer
	console string
}

// PgBouncer starts a PgBouncer in front of the database. Each setting is a line for the [pgbouncer]
// section of its configuration.
func (d *DB) PgBouncer(t testing.TB, settings ...string) *PgBouncer {
	t.Helper()
	program := installed.Program(t, "pgbouncer", "/usr/sbin/pgbouncer")
	// PgBouncer may run as another user, who could not access t.TempDir.
	dir, err := os.MkdirTemp("", "pgbouncer")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	server, err := pgconn.ParseConfig(d.URL)
	if err != nil {
		t.Fatal(err)
	}
	password := ""
	if server.Password != "" {
		password = " password=" + server.Password
	}
	config := filepath.Join(dir, "pgbouncer.ini")
	err = os.WriteFile(config, fmt.Appendf(nil, `[databases]
* = host=%s port=%d user=%s%s
[pgbouncer]
listen_addr =
unix_socket_dir = %s
listen_port = 6432
auth_type = any
admin_users = %[3]s
log_connections = 0
log_disconnections = 0
%[6]s
`, server.Host, server.Port, server.User, password, dir, strings.Join(settings, "\n")), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	args := []string{config}
	if os.Geteuid() == 0 { // PgBouncer does not run as root
		args = append(args, "-u", chownToUnprivileged(t, dir, config))
	}
	command := exec.Command(program, args...)
	command.Stderr = t.Output()
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	Eventually(t, func() error {
		conn, err := net.Dial("unix", filepath.Join(dir, ".s.PGSQL.6432"))
		if err != nil {
			return fmt.Errorf("pgbouncer does not answer: %w", err)
		}
		return conn.Close()
	})
	address := func(database string) string {
		return fmt.Sprintf("postgres://%s@/%s?host=%s&port=6432", server.User, database, url.QueryEscape(dir))
	}
	return &PgBouncer{URL: address(server.Database), console: address("pgbouncer")}
}

// Tell runs a command on PgBouncer's admin console.
func (b *PgBouncer) Tell(t testing.TB, command string) {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), b.console)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if err := conn.Exec(t.Context(), command).Close(); err != nil {
		t.Fatal(err)
	}
}

// chownToUnprivileged makes an unprivileged user the owner of files, and returns the user's name.
func chownToUnprivileged(t testing.TB, files ...string) (name string) {
	t.Helper()
	for _, name := range []string{"postgres", "nobody"} {
		found, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, uidErr := strconv.Atoi(found.Uid)
		gid, gidErr := strconv.Atoi(found.Gid)
		err = errors.Join(uidErr, gidErr)
		for _, file := range files {
			err = errors.Join(err, os.Chown(file, uid, gid))
		}
		if err != nil {
			t.Fatal(err)
		}
		return name
	}
	installed.Missing(t, "an unprivileged user for pgbouncer")
	return ""
}
