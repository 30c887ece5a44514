package listener

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
)

// Defaults of [Config].
const (
	defaultConnectTimeout = 10 * time.Second
	defaultProbeInterval  = 15 * time.Second
	defaultProbeTimeout   = time.Second
)

// Config configures the channels of a [Listener] and its health check. The check sends a test
// notification (a probe), and waits for it to arrive (the echo).
type Config struct {
	// Connect opens a new connection, directly to the primary server. The listener closes it. Do
	// not acquire it from a pool, because it would never be released. Required.
	Connect func(ctx context.Context) (*pgx.Conn, error)

	// ConnectTimeout limits each call of Connect, and separately the wait for LISTEN to complete.
	// Defaults to 10 s.
	ConnectTimeout time.Duration

	// Handlers maps each channel to a function, which is called for each notification and after
	// every LISTEN. The calls are sequential and must not block. A panic is recovered and logged.
	// Channel names are case-sensitive and at most 63 bytes long. At least one entry is required.
	Handlers map[string]func()

	// ProbeChannel is the channel for probes. It must not be a key of Handlers. Several listeners
	// can share it. Required.
	ProbeChannel string

	// SendProbe sends payload to ProbeChannel with pg_notify. It must use the connection pool, so
	// that probes take the same path as real notifications. It must return when ctx is done.
	// Required.
	SendProbe func(ctx context.Context, payload string) error

	// Alive is a cheaper check that replaces the routine probes of a healthy listener, because each
	// NOTIFY writes WAL. Its context expires after one second. A result of true counts as an
	// echo, and after false a real probe is sent. Alive must not read from conn. Optional.
	Alive func(ctx context.Context, conn *pgx.Conn) bool

	// OnChange is called for every change between healthy and degraded, and when the listener is
	// healthy for the first time. It must not block. Optional.
	OnChange func(State)

	// Log receives one line for every change between healthy and degraded. During an outage, it
	// also receives one for each new fault that needs an operator.
	Log zerolog.Logger

	// probeInterval is the time from an echo to the next probe, and so determines how quickly a
	// dead connection is detected. Each probe costs a NOTIFY. Only tests change it.
	probeInterval time.Duration

	// probeTimeout is how long to wait for the echo of a probe. After that, the listener becomes
	// degraded and reconnects. Only tests change it.
	probeTimeout time.Duration
}

func (c Config) withDefaults() Config {
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, defaultConnectTimeout)
	c.probeInterval = cmp.Or(c.probeInterval, defaultProbeInterval)
	c.probeTimeout = cmp.Or(c.probeTimeout, defaultProbeTimeout)
	if c.OnChange == nil {
		c.OnChange = func(State) {}
	}
	return c
}
