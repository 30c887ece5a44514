package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
)

// Defaults of [Config].
const (
	DefaultConnectTimeout = 10 * time.Second
	DefaultProbeInterval  = 15 * time.Second
	DefaultProbeTimeout   = time.Second
)

// maxChannelBytes is PostgreSQL's limit for a channel name (NAMEDATALEN - 1). LISTEN silently
// truncates longer names.
const maxChannelBytes = 63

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

	// ProbeInterval is the time from an echo to the next probe, and so determines how quickly a
	// dead connection is detected. Each probe costs a NOTIFY, so use at least a few seconds.
	// Defaults to 15 s.
	ProbeInterval time.Duration

	// ProbeTimeout is how long to wait for the echo of a probe. After that, the listener becomes
	// degraded and reconnects. Defaults to 1 s.
	ProbeTimeout time.Duration

	// Alive is a cheaper check that replaces the routine probes of a healthy listener, because each
	// NOTIFY writes WAL. Its context expires after ProbeTimeout. A result of true counts as an
	// echo, and after false a real probe is sent. Alive must not read from conn. Optional.
	Alive func(ctx context.Context, conn *pgx.Conn) bool

	// OnChange is called for every change between healthy and degraded, and when the listener is
	// healthy for the first time. It must not block. Optional.
	OnChange func(State)

	// Log receives one line for every change between healthy and degraded. During an outage, it
	// also receives one for each new fault that needs an operator.
	Log zerolog.Logger
}

func (c Config) withDefaults() Config {
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, DefaultConnectTimeout)
	c.ProbeInterval = cmp.Or(c.ProbeInterval, DefaultProbeInterval)
	c.ProbeTimeout = cmp.Or(c.ProbeTimeout, DefaultProbeTimeout)
	if c.OnChange == nil {
		c.OnChange = func(State) {}
	}
	return c
}

func (c Config) validate() error {
	var errs []error
	reject := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }

	if c.Connect == nil {
		reject("Connect is required")
	}
	if c.SendProbe == nil {
		reject("SendProbe is required")
	}
	if err := checkChannel(c.ProbeChannel); err != nil {
		reject("ProbeChannel: %w", err)
	}
	if len(c.Handlers) == 0 {
		reject("Handlers: at least one channel is required")
	}
	for channel, handler := range c.Handlers {
		if err := checkChannel(channel); err != nil {
			reject("Handlers[%q]: %w", channel, err)
		}
		if channel == c.ProbeChannel {
			reject("Handlers[%q]: is the ProbeChannel", channel)
		}
		if handler == nil {
			reject("Handlers[%q]: the function is nil", channel)
		}
	}
	for _, d := range []struct {
		field string
		value time.Duration
	}{
		{"ConnectTimeout", c.ConnectTimeout},
		{"ProbeInterval", c.ProbeInterval},
		{"ProbeTimeout", c.ProbeTimeout},
	} {
		if d.value < 0 {
			reject("%s: %v is negative", d.field, d.value)
		}
	}
	return errors.Join(errs...)
}

func checkChannel(name string) error {
	if name == "" {
		return errors.New("a channel needs a name")
	}
	if len(name) > maxChannelBytes {
		return fmt.Errorf("has %d bytes, more than PostgreSQL's limit of %d", len(name), maxChannelBytes)
	}
	return nil
}
