package pgsession

import (
	"io"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// epoch is the origin of monotonic timestamps, which changes to the wall clock do not affect.
var epoch = time.Now()

// timedReader records when its pending Read began.
type timedReader struct {
	io.Reader
	since atomic.Int64 // nanoseconds since epoch, or 0 if no Read is pending
}

func (r *timedReader) Read(p []byte) (int, error) {
	r.since.Store(int64(time.Since(epoch)))
	defer r.since.Store(0)
	return r.Reader.Read(p)
}

// readerKey is the key of the timedReader in a connection's CustomData.
const readerKey = "outbox/reader"

// Waiting returns a function that reports how long conn has been waiting for the server's next
// bytes, or 0 if no read is pending. A long response does not count as waiting while its bytes keep
// arriving. Any goroutine may call the function. conn must have been made with [Config].
func Waiting(conn *pgx.Conn) func() time.Duration {
	r := conn.PgConn().CustomData()[readerKey].(*timedReader)
	return func() time.Duration {
		if since := r.since.Load(); since != 0 {
			return time.Since(epoch) - time.Duration(since)
		}
		return 0
	}
}

// watchReads makes the connections of cfg read through a timedReader. Call attach after connecting,
// to store the reader on the connection. The socket itself is not wrapped, because other hooks may
// depend on its concrete type.
func watchReads(cfg *pgx.ConnConfig) (attach func(conn *pgconn.PgConn)) {
	var newest atomic.Pointer[timedReader]
	build := cfg.BuildFrontend
	cfg.BuildFrontend = func(from io.Reader, to io.Writer) *pgproto3.Frontend {
		r := &timedReader{Reader: from}
		newest.Store(r)
		return build(r, to)
	}
	return func(conn *pgconn.PgConn) { conn.CustomData()[readerKey] = newest.Load() }
}
