package roster

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

const (
	injected      = "34000" // the SQLSTATE of a statement that a wire has failed: invalid_cursor_name
	maxRoundTrips = 1000    // of one operation; more mean an endless loop
)

// wire is a connection that lists its statements, and can make the server reject one. Unlike
// [pgtest.Faults], it sees the statements of a pipeline, which bypass pgx's tracer.
type wire struct {
	net.Conn
	fails      func(statement string) bool // if set, it is called before each statement is sent
	statements []string                    // the names of queries, or words such as BEGIN
	roundTrips int

	prepared map[string]string // nil during the login
	bound    string
}

func connect(t *testing.T, d *pgtest.DB) (*pgx.Conn, *wire) {
	t.Helper()
	w := new(wire)
	config := d.Pool.Config().ConnConfig
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		w.Conn = conn
		return w, nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	w.prepared = make(map[string]string)
	return conn, w
}

// reset begins the record of an operation.
func (w *wire) reset() {
	w.statements = nil
	w.roundTrips = 0
}

// Write relies on pgx sending each request with one call.
func (w *wire) Write(request []byte) (int, error) {
	if w.prepared == nil {
		return w.Conn.Write(request)
	}
	w.roundTrips++
	if w.roundTrips > maxRoundTrips {
		return 0, fmt.Errorf("the operation has not ended after %d round trips", maxRoundTrips)
	}
	var sent []byte
	for rest := request; len(rest) > 0; {
		size := 1 + binary.BigEndian.Uint32(rest[1:])
		sent = append(sent, w.rewrite(rest[:size])...)
		rest = rest[size:]
	}
	_, err := w.Conn.Write(sent)
	return len(request), err
}

// rewrite returns the message, or one that asks for a cursor that does not exist.
func (w *wire) rewrite(message []byte) []byte {
	fields := strings.SplitN(string(message[5:]), "\x00", 3)
	switch message[0] {
	case 'P': // Parse: the prepared statement, its SQL
		w.prepared[fields[0]] = fields[1]
	case 'B': // Bind: the portal, the prepared statement
		w.bound = w.prepared[fields[1]]
	case 'E': // Execute
		return w.execute(w.bound, message, &pgproto3.Execute{Portal: "injected"})
	case 'Q': // Query: its SQL, such as COMMIT, which ends the transaction even if it fails
		return w.execute(fields[0], message, &pgproto3.Query{String: "ROLLBACK; FETCH injected"})
	}
	return message
}

func (w *wire) execute(sql string, message []byte, failing pgproto3.FrontendMessage) []byte {
	name, _, _ := strings.Cut(strings.TrimPrefix(sql, "-- name: "), " ")
	w.statements = append(w.statements, name)
	if w.fails != nil && w.fails(name) {
		message, _ = failing.Encode(nil) // Only a huge message cannot be encoded.
	}
	return message
}
