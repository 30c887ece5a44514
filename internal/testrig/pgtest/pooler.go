package pgtest

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outbox/outbox/internal/testrig/netcut"
)

// Pooled returns the database's URL by way of a transaction pooler: it lets anybody in, announces a
// process of its own, and runs each transaction in whichever of its two sessions comes next.
func (d *DB) Pooled(t testing.TB) string {
	t.Helper()
	sessions := make(chan *pgconn.HijackedConn, 2)
	for range cap(sessions) {
		conn, err := pgconn.Connect(t.Context(), d.URL)
		if err != nil {
			t.Fatal(err)
		}
		session, err := conn.Hijack()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = session.Conn.Close() })
		sessions <- session
	}
	return d.behind(t, func(client net.Conn) {
		_ = serve(pgproto3.NewBackend(client, client), sessions) // ends when the client has gone
	})
}

// behind returns the database's URL by way of a function that serves each client.
func (d *DB) behind(t testing.TB, serve func(client net.Conn)) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // closed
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
	return d.Through(t, netcut.New(t, "tcp", listener.Addr().String())) + "&sslmode=disable"
}

// serve is one client of the pooler.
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
			if over, err := passAnswer(client, session.Frontend); over || err != nil {
				return err
			}
		}
		message, err = client.Receive()
	}
	return err
}

// passAnswer passes an answer on. It tells whether that was the end of a transaction.
func passAnswer(client *pgproto3.Backend, session *pgproto3.Frontend) (over bool, err error) {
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
