package tasks

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hibiken/asynq"

	"github.com/outbox/outbox/internal/testrig/expect"
	"github.com/outbox/outbox/internal/testrig/installed"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// redisServer is a test's own Redis. It keeps its data and its address across a restart.
type redisServer struct {
	t       *testing.T
	folder  string
	options asynq.RedisClientOpt
	process *exec.Cmd // nil while the server is stopped
}

// startRedis starts a server, which stops when the test ends.
func startRedis(t *testing.T) *redisServer {
	t.Helper()
	folder := t.TempDir()
	r := &redisServer{t: t, folder: folder, options: asynq.RedisClientOpt{
		Network: "unix",
		Addr:    filepath.Join(folder, "redis.sock"),
		// After one failed dial for each connection of its pool, a client fails without dialling.
		// That shortens the calls during an outage.
		PoolSize: 1,
	}}
	t.Cleanup(r.stop)
	r.start()
	return r
}

// start returns when the server has loaded its data.
func (r *redisServer) start() {
	r.t.Helper()
	process := exec.Command(installed.Program(r.t, "redis-server"), "--port", "0",
		"--unixsocket", r.options.Addr, "--dir", r.folder, "--appendonly", "yes", "--save", "")
	err := process.Start()
	expect.NoError(r.t, err)
	r.process = process

	pgtest.Eventually(r.t, func() error {
		client := asynq.NewClient(r.options)
		defer client.Close()
		return client.Ping()
	})
}

func (r *redisServer) stop() {
	r.t.Helper()
	process := r.process
	if process == nil {
		return
	}
	r.process = nil
	err := process.Process.Signal(syscall.SIGTERM)
	expect.NoError(r.t, err)
	err = process.Wait()
	expect.NoError(r.t, err)
}

// client returns a client, which is closed when the test ends.
func (r *redisServer) client() *asynq.Client {
	client := asynq.NewClient(r.options)
	r.t.Cleanup(func() { _ = client.Close() })
	return client
}

// pendingPayloads returns the payloads of the tasks that wait in the default queue.
func (r *redisServer) pendingPayloads() (payloads []string) {
	r.t.Helper()
	inspector := asynq.NewInspector(r.options)
	defer inspector.Close()
	pending, err := inspector.ListPendingTasks("default", asynq.PageSize(1000))
	expect.NoError(r.t, err)
	for _, task := range pending {
		payloads = append(payloads, string(task.Payload))
	}
	return payloads
}
