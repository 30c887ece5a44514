package pgusable

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/testenv"
)

func TestMain(m *testing.M) {
	testenv.Isolate()
	m.Run()
}

func TestConfig(t *testing.T) {
	parsed, err := pgx.ParseConfig("sslmode=disable")
	expect.NoError(t, err)
	parsed.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		t.Error("the check has dialled")
		return nil, net.ErrClosed
	}
	// With a connector in DialFunc, a host can be empty.
	for _, host := range []string{"127.0.0.1", "/socket", ""} {
		parsed.Host = host
		expect.Equal(t, "parsed, with host "+host, Config(parsed), true)
		expect.Equal(t, "a literal, with host "+host, Config(&pgx.ConnConfig{Config: parsed.Config}), false)
	}
	expect.Equal(t, "nil", Config(nil), false)
}
