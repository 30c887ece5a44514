// Package redistest starts a Redis server for a test, and links no client of Redis.
package redistest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// Server is a test's own Redis. It keeps its data and its address across a restart.
type Server struct {
	Socket string // the path of its Unix socket

	t       *testing.T
	process *exec.Cmd // nil while the server is stopped
}

// New starts a server, which stops when the test ends.
func New(t *testing.T) *Server {
	t.Helper()
	s := &Server{t: t, Socket: filepath.Join(t.TempDir(), "redis.sock")}
	t.Cleanup(s.Stop)
	s.Start()
	return s
}

// Start starts a stopped server, and returns when it has loaded its data.
func (s *Server) Start() {
	s.t.Helper()
	process := exec.Command(installed.Program(s.t, "redis-server"), "--port", "0",
		"--unixsocket", s.Socket, "--dir", filepath.Dir(s.Socket), "--appendonly", "yes", "--save", "")
	err := process.Start()
	expect.NoError(s.t, err)
	s.process = process
	pgtest.Eventually(s.t, s.ping)
}

func (s *Server) ping() error {
	conn, err := net.Dial("unix", s.Socket)
	if err != nil {
		return fmt.Errorf("redis-server does not answer: %w", err)
	}
	defer conn.Close()
	_, err = io.WriteString(conn, "PING\r\n")
	if err != nil {
		return err
	}
	answer, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return err
	}
	if answer != "+PONG\r\n" {
		return fmt.Errorf("redis-server answers %q", answer)
	}
	return nil
}

// Stop shuts the server down, if it runs.
func (s *Server) Stop() {
	s.t.Helper()
	process := s.process
	if process == nil {
		return
	}
	s.process = nil
	err := process.Process.Signal(syscall.SIGTERM)
	expect.NoError(s.t, err)
	err = process.Wait()
	expect.NoError(s.t, err)
}
