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

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
)

// PgBouncer is a running PgBouncer, of one process or several.
type PgBouncer struct {
	URL       string // the URL of the test's database through PgBouncer
	processes []*bouncerProcess
}

// PgBouncer starts a PgBouncer in front of the database, on a Unix socket. Each setting is a line
// for the [pgbouncer] section of its configuration.
func (d *DB) PgBouncer(t testing.TB, settings ...string) *PgBouncer {
	t.Helper()
	p := d.startBouncer(t, "", 6432, settings)
	return &PgBouncer{URL: p.socketURL(p.server.Database), processes: []*bouncerProcess{p}}
}

// PgBouncers starts n transaction poolers that share one TCP port. The kernel chooses a process for
// each connection, so two connections need not share a pool, and a cancel request is often lost.
func (d *DB) PgBouncers(t testing.TB, n int, settings ...string) *PgBouncer {
	t.Helper()
	settings = append([]string{"pool_mode = transaction", "so_reuseport = 1"}, settings...)
	port := reservePort(t)
	var b PgBouncer
	for range n {
		b.processes = append(b.processes, d.startBouncer(t, "127.0.0.1", port, settings))
	}
	server := b.processes[0].server
	b.URL = fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable", server.User, port, server.Database)
	return &b
}

// Tell runs a command on the admin console of each process.
func (b *PgBouncer) Tell(t testing.TB, command string) {
	t.Helper()
	for _, p := range b.processes {
		conn, err := pgconn.Connect(t.Context(), p.socketURL("pgbouncer"))
		expect.NoError(t, err)
		err = conn.Exec(t.Context(), command).Close()
		_ = conn.Close(t.Context())
		expect.NoError(t, err)
	}
}

// Restart kills all processes, and then starts them again.
func (b *PgBouncer) Restart(t testing.TB) {
	t.Helper()
	for _, p := range b.processes {
		p.kill()
	}
	for _, p := range b.processes {
		p.start(t)
	}
}

// bouncerProcess is one process of PgBouncer. Only its Unix socket is sure to lead to it.
type bouncerProcess struct {
	server  *pgconn.Config
	dir     string
	port    int
	args    []string
	command *exec.Cmd
}

func (d *DB) startBouncer(t testing.TB, host string, port int, settings []string) *bouncerProcess {
	t.Helper()
	program := installed.Program(t, "pgbouncer", "/usr/sbin/pgbouncer")
	// PgBouncer may run as another user, who could not access t.TempDir.
	dir, err := os.MkdirTemp("", "pgbouncer")
	expect.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	server, err := pgconn.ParseConfig(d.URL)
	expect.NoError(t, err)
	password := ""
	if server.Password != "" {
		password = " password=" + server.Password
	}
	config := filepath.Join(dir, "pgbouncer.ini")
	err = os.WriteFile(config, fmt.Appendf(nil, `[databases]
* = host=%s port=%d user=%s%s
[pgbouncer]
listen_addr = %s
unix_socket_dir = %s
listen_port = %d
auth_type = any
admin_users = %[3]s
log_connections = 0
log_disconnections = 0
%[8]s
`, server.Host, server.Port, server.User, password, host, dir, port, strings.Join(settings, "\n")), 0o600)
	expect.NoError(t, err)
	p := &bouncerProcess{server: server, dir: dir, port: port, args: []string{program, config}}
	if os.Geteuid() == 0 { // PgBouncer does not run as root
		p.args = append(p.args, "-u", chownToUnprivileged(t, dir, config))
	}
	t.Cleanup(p.kill)
	p.start(t)
	return p
}

func (p *bouncerProcess) start(t testing.TB) {
	t.Helper()
	command := exec.Command(p.args[0], p.args[1:]...)
	command.Stderr = t.Output()
	err := command.Start()
	expect.NoError(t, err)
	p.command = command
	Eventually(t, func() error { // PgBouncer opens its TCP port before this socket.
		conn, err := net.Dial("unix", filepath.Join(p.dir, fmt.Sprint(".s.PGSQL.", p.port)))
		if err != nil {
			return fmt.Errorf("pgbouncer does not answer: %w", err)
		}
		return conn.Close()
	})
}

func (p *bouncerProcess) kill() {
	if p.command != nil {
		_ = p.command.Process.Kill()
		_ = p.command.Wait()
	}
}

func (p *bouncerProcess) socketURL(database string) string {
	return fmt.Sprintf("postgres://%s@/%s?host=%s&port=%d", p.server.User, database, url.QueryEscape(p.dir), p.port)
}

// reservePort returns a TCP port on which a server with SO_REUSEADDR can listen. Until the test
// ends, an open connection keeps the kernel from choosing that port for anybody else.
func reservePort(t testing.TB) int {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	expect.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	server, err := listener.Accept()
	expect.NoError(t, err)
	t.Cleanup(func() { _ = server.Close() })
	return listener.Addr().(*net.TCPAddr).Port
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
		expect.NoError(t, err)
		return name
	}
	installed.Missing(t, "an unprivileged user for pgbouncer")
	return ""
}
