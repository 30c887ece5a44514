package pgtest

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
)

// Pooled returns a URL that connects through a fake transaction pooler. The pooler skips
// authentication, reports a fake process id, and runs each transaction on the next free one of its
// two server sessions.
func (d *DB) Pooled(t testing.TB) string {
	t.Helper()
	sessions := make(chan *pgconn.HijackedConn, 2)
	for range cap(sessions) {
		conn, err := pgconn.Connect(t.Context(), d.URL)
		expect.NoError(t, err)
		session, err := conn.Hijack()
		expect.NoError(t, err)
		t.Cleanup(func() { _ = session.Conn.Close() })
		sessions <- session
	}
	return d.serveClients(t, func(client net.Conn) {
		// serve returns when the client disconnects.
		_ = serve(pgproto3.NewBackend(client, client), sessions)
	})
}

// serveClients starts a listener that calls serve for each client, and returns a database URL that
// points to it.
func (d *DB) serveClients(t testing.TB, serve func(client net.Conn)) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // the listener was closed
			}
			running.Go(func() {
				defer client.Close()
				serve(client)
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	// The proxy closes the clients' connections when the test ends.
	u, err := url.Parse(d.Through(t, netcut.New(t, "tcp", listener.Addr().String())))
	expect.NoError(t, err)
	query := u.Query()
	query.Set("sslmode", "disable")
	u.RawQuery = query.Encode()
	return u.String()
}

// serve handles one client connection of the pooler.
func serve(client *pgproto3.Backend, sessions chan *pgconn.HijackedConn) error {
	if message, err := client.ReceiveStartupMessage(); err != nil {
		return err
	} else if _, ok := message.(*pgproto3.StartupMessage); !ok {
		return fmt.Errorf("%T instead of a startup", message)
	}
	client.Send(&pgproto3.AuthenticationOk{})
	client.Send(&pgproto3.ParameterStatus{Name: "standard_conforming_strings", Value: "on"})
	client.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: "UTF8"})
	client.Send(&pgproto3.BackendKeyData{ProcessID: 1<<32 - 1, SecretKey: []byte("none")})
	client.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	if err := client.Flush(); err != nil {
		return err
	}
	for {
		if err := serveTransaction(client, sessions); err != nil {
			return err
		}
	}
}

func serveTransaction(client *pgproto3.Backend, sessions chan *pgconn.HijackedConn) error {
	message, err := client.Receive()
	if err != nil {
		return err
	}
	session := <-sessions
	defer func() { sessions <- session }()
	for err == nil {
		if _, ok := message.(*pgproto3.Terminate); ok {
			return errors.New("the client said goodbye")
		}
		session.Frontend.Send(message)
		switch message.(type) {
		case *pgproto3.Query, *pgproto3.Sync:
			if over, err := forwardResponse(client, session.Frontend); over || err != nil {
				return err
			}
		}
		message, err = client.Receive()
	}
	return err
}

// forwardResponse forwards the server's response to the client, and reports whether the transaction
// has ended.
func forwardResponse(client *pgproto3.Backend, session *pgproto3.Frontend) (over bool, err error) {
	if err := session.Flush(); err != nil {
		return false, err
	}
	for {
		message, err := session.Receive()
		if err != nil {
			return false, err
		}
		client.Send(message)
		if ready, ok := message.(*pgproto3.ReadyForQuery); ok {
			return ready.TxStatus == 'I', client.Flush()
		}
	}
}
