package pgtest_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
)

// countedConn counts at the client what the meter counts at the proxy.
type countedConn struct {
	net.Conn
	bytes, requests atomic.Int64
}

func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.requests.Add(1)
	return c.Conn.Write(p)
}

func TestMetered(t *testing.T) {
	t.Parallel()
	address, meter := pgtest.Database(t).Metered(t)
	config, err := pgx.ParseConfig(address)
	if err != nil {
		t.Fatal(err)
	}
	var counted countedConn
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		counted.Conn = conn
		return &counted, nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	for _, divisor := range []int{1, 0, 1} {
		var batch pgx.Batch
		batch.Queue("-- name: Small :one\nSELECT 1 / $1", divisor)
		batch.Queue("-- name: Large :one\nSELECT repeat('x', 10000)")
		err = conn.SendBatch(t.Context(), &batch).Close()
		if (err != nil) != (divisor == 0) {
			t.Fatalf("dividing by %d: error = %v", divisor, err)
		}
	}
	_, err = conn.Exec(t.Context(), "LISTEN x; NOTIFY x")
	if err != nil {
		t.Fatal(err)
	}

	got := meter.Read()
	if total := got.Total(); total.Bytes != int(counted.bytes.Load()) || total.RoundTrips != int(counted.requests.Load()) {
		t.Errorf("the client has counted %d bytes and %d round trips, and the meter\n%s", counted.bytes.Load(), counted.requests.Load(), got)
	}
	for name, want := range map[string]struct{ runs, kB int }{"Small": {3, 0}, "Large": {3, 20}, "LISTEN": {1, 0}, traffic.Notification: {1, 0}} {
		if c := got.Statements[name]; c.Runs != want.runs || c.Bytes == 0 || c.Bytes/1000 != want.kB {
			t.Errorf("%s: want %d runs and %d kB, got\n%s", name, want.runs, want.kB, got)
		}
	}
}
