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

// maxChannelBytes is the longest channel name that PostgreSQL keeps whole (NAMEDATALEN - 1). LISTEN
// cuts a longer one without an error.
const maxChannelBytes = 63

// Config says what a [Listener] listens to and how it checks that it hears.
type Config struct {
	// Connect opens a new session for the listener, directly on the primary server. Do not take it
	// from a pool with Acquire: its slot would never return. The listener closes it. Required.
	Connect func(ctx context.Context) (*pgx.Conn, error)

	// ConnectTimeout limits one call of Connect, and then the answer to LISTEN. Defaults to 10 s.
	ConnectTimeout time.Duration

	// Handlers has the function to call for each notification of a channel, and after every LISTEN.
	// Calls come one at a time, and must not block. A panic is recovered and logged. Channel names
	// have at most 63 bytes and are case-sensitive. At least one is required.
	Handlers map[string]func()

	// ProbeChannel is the channel of the probe; not one of Handlers. Several listeners can share
	// it. Required.
	ProbeChannel string

	// SendProbe sends payload to ProbeChannel with pg_notify, through the connection pool: the
	// probe must travel as real notifications do. It must return when its context ends. Required.
	SendProbe func(ctx context.Context, payload string) error

	// ProbeInterval is the time from an echo to the next probe. A dead connection is noticed within
	// this time. A probe costs the server a NOTIFY, so use seconds. Defaults to 15 s.
	ProbeInterval time.Duration

	// ProbeTimeout is how long to wait for the echo of a probe. Then the listener is degraded and
	// connects again. Defaults to 1 s.
	ProbeTimeout time.Duration

	// Alive may replace the routine probes of a healthy listener, since each NOTIFY writes WAL. It
	// has ProbeTimeout to report that the session still works, which counts as an echo. Otherwise
	// the probe is sent. Alive must not read from conn. Optional.
	Alive func(ctx context.Context, conn *pgx.Conn) bool

	// OnChange is called for every change between healthy and degraded, and when the listener is
	// healthy for the first time. It must not block. Optional.
	OnChange func(State)

	// Log gets one line for every change between healthy and degraded, and one for each fault in
	// between that only a person can repair.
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
