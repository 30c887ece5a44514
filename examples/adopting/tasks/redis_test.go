package tasks

import (
	"testing"

	"github.com/hibiken/asynq"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/redistest"
)

// redisServer is a test's own Redis, with the options for its clients.
type redisServer struct {
	*redistest.Server
	t       *testing.T
	options asynq.RedisClientOpt
}

// startRedis starts a server, which stops when the test ends.
func startRedis(t *testing.T) *redisServer {
	t.Helper()
	server := redistest.New(t)
	return &redisServer{Server: server, t: t, options: asynq.RedisClientOpt{
		Network: "unix",
		Addr:    server.Socket,
		// After one failed dial for each connection of its pool, a client fails without dialling.
		// That shortens the calls during an outage.
		PoolSize: 1,
	}}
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
