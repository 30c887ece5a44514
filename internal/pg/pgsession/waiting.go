package pgsession

import (
	"io"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// epoch makes times that do not change with the wall clock.
var epoch = time.Now()

// reader knows since when it has been waiting for the server's next bytes.
type reader struct {
	io.Reader
	since atomic.Int64 // nanoseconds since epoch; 0: nobody waits
}

func (r *reader) Read(p []byte) (int, error) {
	r.since.Store(int64(time.Since(epoch)))
	defer r.since.Store(0)
	return r.Reader.Read(p)
}

// readerKey is where a connection keeps its reader.
const readerKey = "outbox/reader"

// Waiting returns a function that tells how long the session has been waiting for the server's next
// bytes. It is 0 while no answer is due, and while one is being read, however long that is. It can
// be called from any goroutine. conn must have been made with [Config].
func Waiting(conn *pgx.Conn) func() time.Duration {
	r := conn.PgConn().CustomData()[readerKey].(*reader)
	return func() time.Duration {
		if since := r.since.Load(); since != 0 {
			return time.Since(epoch) - time.Duration(since)
		}
		return 0
	}
}

// watchReads makes a connection remember its reader. It wraps the reader of the frontend, because
// hooks of others may need the type of the socket.
func watchReads(cfg *pgx.ConnConfig) (keep func(conn *pgconn.PgConn)) {
	var newest atomic.Pointer[reader]
	build := cfg.BuildFrontend
	cfg.BuildFrontend = func(from io.Reader, to io.Writer) *pgproto3.Frontend {
		r := &reader{Reader: from}
		newest.Store(r)
		return build(r, to)
	}
	return func(conn *pgconn.PgConn) { conn.CustomData()[readerKey] = newest.Load() }
}
