package pgsession_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// awkwardProxy mistreats the notifications of a connection, as a proxy can.
type awkwardProxy struct {
	net.Conn
	habit       string
	held, ready bytes.Buffer
}

var habits = []string{"forwards", "drops", "delays until the next response", "rejects LISTEN"}

func (p *awkwardProxy) Write(request []byte) (int, error) {
	if p.habit == "rejects LISTEN" {
		request = bytes.ReplaceAll(request, []byte("LISTEN"), []byte("REFUSE"))
	}
	return p.Conn.Write(request)
}

func (p *awkwardProxy) Read(to []byte) (int, error) {
	for p.ready.Len() == 0 {
		message := make([]byte, 5)
		_, err := io.ReadFull(p.Conn, message)
		if err != nil {
			return 0, err
		}
		message = append(message, make([]byte, binary.BigEndian.Uint32(message[1:])-4)...)
		_, err = io.ReadFull(p.Conn, message[5:])
		if err != nil {
			return 0, err
		}
		const notification = 'A'
		if message[0] != notification || p.habit != "drops" {
			p.held.Write(message)
		}
		if message[0] != notification {
			_, _ = p.held.WriteTo(&p.ready)
		}
	}
	return p.ready.Read(to)
}

func connectWithHabit(t *testing.T, address, habit string) *pgx.Conn {
	return connect(t, configWithHabit(t, address, habit))
}

func configWithHabit(t *testing.T, address, habit string) *pgx.ConnConfig {
	config := parse(t, address+"&default_query_exec_mode=exec")
	config.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) {
		t.Errorf("the service's callback got a notification on %s, want none", n.Channel)
	}
	if habit != "forwards" {
		config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
			return &awkwardProxy{Conn: conn, habit: habit}, nil
		}
	}
	return pgsession.Dedicated(config)
}

func TestSessionProxiesPass(t *testing.T) {
	t.Parallel()
	db := withOtherDefaults(t)
	db.SetDefaults(t, "default_transaction_read_only = on")
	for name, address := range map[string]string{"proxy": db.LikeNeon(t), "session poolers": db.PgBouncers(t, 3, "pool_mode = session").URL} {
		for _, habit := range habits {
			t.Run(name+"/"+habit, func(t *testing.T) {
				conn := connectWithHabit(t, address, habit)
				if err := pgsession.Affinity(conn); err != nil {
					t.Errorf("got %v, want the session to count as kept", err)
				}
				hasSettings(t, conn, ours)
			})
		}
	}
}

func TestSeveralPoolersNeverPass(t *testing.T) {
	t.Parallel()
	for _, habit := range habits {
		t.Run(habit, func(t *testing.T) {
			t.Parallel()
			processes := 2 // Without notifications, many processes could pass by chance.
			if habit == "forwards" {
				processes = 6
			}
			address := withOtherDefaults(t).PgBouncers(t, processes).URL
			for range 8 {
				conn := connectWithHabit(t, address, habit)
				if err := pgsession.Affinity(conn); !errors.Is(err, pgsession.ErrPooled) {
					t.Errorf("Affinity() = %v, want ErrPooled: the address leads to %d poolers", err, processes)
				}
				var timeout string
				var channels int
				const leftovers = "SELECT current_setting('statement_timeout'), count(*) FROM pg_listening_channels()"
				err := conn.QueryRow(t.Context(), leftovers).Scan(&timeout, &channels)
				if err != nil {
					t.Fatalf("read the session's state: %v", err)
				}
				if timeout != "7s" {
					t.Errorf("statement_timeout = %s, want 7s: the check must leave a pooler's session unchanged", timeout)
				}
				if channels != 0 {
					t.Errorf("the session listens on %d channels, want 0: the pooler gives it to other clients", channels)
				}
			}
		})
	}
}

// An address can lead to a pooler although its last connection has passed.
func TestPassedAddressStillNeedsProof(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	for address, want := range map[string]error{db.LikeNeon(t): nil, db.PgBouncers(t, 2).URL: pgsession.ErrPooled} {
		for _, habit := range slices.Repeat(habits, 3) {
			conn, err := pgx.ConnectConfig(pgsession.WithPassedAddress(t.Context()), configWithHabit(t, address, habit))
			if err != nil {
				t.Fatal(err)
			}
			if got := pgsession.Affinity(conn); !errors.Is(got, want) {
				t.Errorf("behind a proxy that %s, Affinity() = %v, want %v", habit, got, want)
			}
			_ = conn.Close(t.Context())
		}
	}
}

// A standby cannot listen. Its connections work, but change no session.
func TestStandbyBehindAProxy(t *testing.T) {
	t.Parallel()
	primary := pgtest.Cluster(t)
	db := pgtest.DatabaseOn(t, primary)
	db.SetDefaults(t, "statement_timeout = '7s'")
	standby := db.At(pgtest.Standby(t, primary).URL(db.Pool.Config().ConnConfig.Database))
	db.Pool.Reset()
	for _, address := range []string{standby.LikeNeon(t), standby.PgBouncers(t, 6).URL} {
		for range 4 {
			conn := connectWithHabit(t, address, "forwards")
			var own string
			err := pgsession.Statements(conn).QueryRow(t.Context(), "SHOW statement_timeout").Scan(&own)
			got := strings.Join([]string{own, show(t, conn, "statement_timeout")}, " and ")
			if err != nil || got != "0 and 7s" {
				t.Errorf("our statement and the session have the timeouts %s (%v), want 0 and 7s", got, err)
			}
		}
	}
}
