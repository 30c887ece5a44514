package pgtest

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// LikeNeon returns a URL that connects through a proxy like Neon's. Each client keeps a dedicated
// server session, but receives a random process id.
func (d *DB) LikeNeon(t testing.TB) string {
	t.Helper()
	return d.Rewritten(t, func(map[string]string) {})
}

// LikeSupavisor is [DB.LikeNeon] with the names that Supabase's session pooler gives to sessions.
func (d *DB) LikeSupavisor(t testing.TB) string {
	t.Helper()
	return d.Rewritten(t, func(startup map[string]string) {
		startup["application_name"] = "Supavisor - " + startup["application_name"]
	})
}

// Rewritten is [DB.LikeNeon] with a function that changes each client's startup parameters.
func (d *DB) Rewritten(t testing.TB, rewrite func(startup map[string]string)) string {
	t.Helper()
	target := d.Proxy(t).Addr()
	return d.serveClients(t, func(client net.Conn) {
		server, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		var up sync.WaitGroup
		up.Go(func() {
			defer server.Close()
			err := passStartup(server, client, rewrite)
			if err == nil {
				_, _ = io.Copy(server, client)
			}
		})
		defer up.Wait()
		defer client.Close()
		for head := make([]byte, 5); head[0] != 'K'; { // BackendKeyData
			if _, err := io.ReadFull(server, head); err != nil {
				return
			}
			body := make([]byte, binary.BigEndian.Uint32(head[1:])-4)
			if _, err := io.ReadFull(server, body); err != nil {
				return
			}
			if head[0] == 'K' {
				_, _ = rand.Read(body)
			}
			_, _ = client.Write(slices.Concat(head, body))
		}
		_, _ = io.Copy(client, server)
	})
}

// passStartup rewrites and forwards a client's startup message. No buffered data is lost, because
// the client sends nothing more until the server responds.
func passStartup(server, client net.Conn, rewrite func(map[string]string)) error {
	message, err := pgproto3.NewBackend(client, client).ReceiveStartupMessage()
	if err != nil {
		return err
	}
	startup, ok := message.(*pgproto3.StartupMessage)
	if !ok {
		return fmt.Errorf("%T instead of a startup", message)
	}
	rewrite(startup.Parameters)
	frontend := pgproto3.NewFrontend(server, server)
	frontend.Send(startup)
	return frontend.Flush()
}
