package listener

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgxlisten"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
)

const (
	// firstDelay and maxDelay bound the backoff before a reconnect. With ±50% jitter it grows from
	// 50–150 ms to 1–3 s. The jitter keeps listeners from all reconnecting at once.
	firstDelay = 100 * time.Millisecond
	maxDelay   = 2 * time.Second

	// pgxlistenDelay makes pgxlisten's own reconnect delay negligible, because connect applies the
	// real backoff. It is positive because pgxlisten treats 0 as one minute, and does not sleep at
	// all for a negative value.
	pgxlistenDelay = time.Millisecond

	// sendTimeout limits the sending of one probe. It is longer than the default wait for the echo,
	// because a briefly exhausted pool is not a fault.
	sendTimeout = 5 * time.Second
)

// Listener maintains a LISTEN session and calls the handlers of its channels. It checks the session
// by sending itself a notification (a probe) and waiting for it to arrive (the echo).
//
// Create a Listener with [New] and start it with [Listener.Run]. The other methods are safe to call
// at any time, from any goroutine.
type Listener struct {
	cfg  Config
	id   string        // random prefix that identifies this listener's probes
	wake chan struct{} // wakes watch after the state machine has changed

	mu      sync.Mutex
	machine machine
	conn    *pgx.Conn // current session, or nil

	// Only pgxlisten's goroutine uses these fields.
	backoff        *backoff.ExponentialBackOff
	attempted      bool // whether Connect has been called before
	pendingListens int  // number of channels whose LISTEN has not completed yet
}

// New returns a listener without connecting.
func New(cfg Config) *Listener {
	cfg = cfg.withDefaults()
	return &Listener{
		cfg:  cfg,
		id:   rand.Text(),
		wake: make(chan struct{}, 1),
		machine: machine{
			timing: timing{listen: cfg.ConnectTimeout, interval: cfg.probeInterval, echo: cfg.probeTimeout},
			reason: "starting",
		},
		backoff: backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(firstDelay),
			backoff.WithMaxInterval(maxDelay),
			backoff.WithMultiplier(2),
			backoff.WithRandomizationFactor(0.5),
			backoff.WithMaxElapsedTime(0), // never give up
		),
	}
}

// Run listens until ctx is done, and then returns nil. It keeps retrying after errors such as an
// unreachable server or a wrong password, and reports them through [Listener.State] and the log.
// Run can be called only once.
func (l *Listener) Run(ctx context.Context) error {
	watchCtx, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { l.watch(watchCtx) })

	err := l.newPgxListener().Listen(ctx)

	stop()
	watching.Wait()
	l.update(func(m *machine, _ time.Time) { m.stopped() })
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("listen: %w", err)
}

// State returns a snapshot of the listener's health. It is cheap to call.
func (l *Listener) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.machine.state()
}

// Healthy reports whether notifications are known to arrive: see [State].
func (l *Listener) Healthy() bool { return l.State().Healthy }

// Suspect reports that a poll has found work for which no notification arrived. The listener sends
// a probe immediately, and is not healthy until the echo arrives. It logs only if the probe fails,
// because a poll can simply be faster than a notification.
func (l *Listener) Suspect(reason string) {
	l.update(func(m *machine, now time.Time) { m.suspect(reason, now) })
}

// watch carries out the state machine's decisions. It reports changes, sends probes, and closes
// unresponsive sessions.
func (l *Listener) watch(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()
	cancelSend := func() {}
	defer func() { cancelSend() }()

	for {
		next := l.tick()
		for _, c := range next.changes {
			l.report(c)
		}
		switch next.action {
		case sendProbe:
			cancelSend() // an earlier session's probe may still be stuck in SendProbe
			sendCtx, cancel := context.WithTimeout(ctx, sendTimeout)
			cancelSend = cancel
			sending.Go(func() {
				alive := l.checkAlive(sendCtx, next.seq, next.conn)
				if !alive {
					l.sendProbe(sendCtx, next.seq)
				}
			})
		case closeSession:
			disconnect(next.conn)
		case nothing:
		}

		var due <-chan time.Time
		if !next.due.IsZero() {
			due = time.After(time.Until(next.due))
		}
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		case <-due:
		}
	}
}

// step is the result of one tick of the state machine. It is a copy, so that watch can act on it
// without holding the lock.
type step struct {
	action  action
	seq     uint64    // sequence number of the probe to send
	conn    *pgx.Conn // session to check or close
	changes []change
	due     time.Time // time of the next tick, or zero
}

func (l *Listener) tick() step {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := &l.machine
	act := m.tick(time.Now()) // updates the fields that are read below
	changes := m.takeChanges()
	return step{action: act, seq: m.seq, conn: l.conn, changes: changes, due: m.due}
}

// update applies f to the state machine under the lock, and wakes watch.
func (l *Listener) update(f func(m *machine, now time.Time)) {
	l.mu.Lock()
	f(&l.machine, time.Now())
	l.mu.Unlock()
	pause.Signal(l.wake)
}

func (l *Listener) report(c change) {
	if c.state.Degraded {
		l.cfg.Log.Warn().Str("reason", c.state.Reason).Int64("reconnects", c.state.Reconnects).Msg("listener degraded")
	} else {
		l.cfg.Log.Info().Int64("reconnects", c.state.Reconnects).Int64("down_for_ms", c.downFor.Milliseconds()).Msg("listener healthy")
	}
	if !c.repeated {
		l.cfg.OnChange(c.state)
	}
}

// checkAlive tries [Config.Alive] instead of a probe, and reports whether that was sufficient.
// Alive can only keep a healthy listener healthy. Becoming healthy always takes a real echo.
func (l *Listener) checkAlive(ctx context.Context, seq uint64, conn *pgx.Conn) (alive bool) {
	if l.cfg.Alive == nil || !l.Healthy() {
		return false
	}
	ctx, cancel := timeout.PerWait(ctx, l.cfg.probeTimeout)
	defer cancel()
	if l.cfg.Alive(ctx, conn) {
		l.update(func(m *machine, now time.Time) {
			if m.trust == trusted {
				alive = m.echo(seq, now)
			}
		})
	}
	return alive
}

func (l *Listener) sendProbe(ctx context.Context, seq uint64) {
	err := l.cfg.SendProbe(ctx, l.id+":"+strconv.FormatUint(seq, 10))
	l.update(func(m *machine, now time.Time) {
		if err != nil {
			m.sendFailed(seq, sendFault(err), now)
		} else {
			m.sent(seq, now)
		}
	})
}

// disconnect makes the session's pending read fail, so that pgxlisten reconnects. It sets a past
// deadline instead of closing the socket. pgx reacts to a closed socket by sending a cancel
// request, which would block for 15 s if the peer is dead.
func disconnect(conn *pgx.Conn) {
	// An error means that the socket is closed already.
	_ = conn.PgConn().Conn().SetDeadline(time.Unix(1, 0))
}

// newPgxListener returns the pgxlisten listener whose callbacks drive the state machine. All of
// those callbacks, which follow below, run on one goroutine.
func (l *Listener) newPgxListener() *pgxlisten.Listener {
	s := &pgxlisten.Listener{Connect: l.connect, LogError: l.sessionError, ReconnectDelay: pgxlistenDelay}
	for channel, wake := range l.cfg.Handlers {
		s.Handle(channel, &wakeHandler{listener: l, channel: channel, wake: wake})
	}
	s.Handle(l.cfg.ProbeChannel, &probeHandler{listener: l})
	return s
}

// connect opens a session. Every attempt but the first waits for a backoff, which grows until a
// session receives an echo.
func (l *Listener) connect(ctx context.Context) (*pgx.Conn, error) {
	if l.attempted {
		if err := pause.For(ctx, l.backoff.NextBackOff()); err != nil {
			return nil, err
		}
	}
	l.attempted = true
	connectCtx, cancel := timeout.PerWait(ctx, l.cfg.ConnectTimeout)
	defer cancel()
	conn, err := l.cfg.Connect(connectCtx)
	if err != nil {
		return nil, err
	}
	l.pendingListens = len(l.cfg.Handlers) + 1 // plus the probe channel
	l.update(func(m *machine, now time.Time) {
		l.conn = conn
		m.connected(now)
	})
	return conn, nil
}

// sessionError handles an error from pgxlisten. Every error ends the session, except for a
// notification on an unknown channel, which a pooler can deliver.
func (l *Listener) sessionError(ctx context.Context, err error) {
	if ctx.Err() != nil { // shutting down
		return
	}
	l.update(func(m *machine, now time.Time) {
		if l.conn != nil && !l.conn.IsClosed() {
			return
		}
		l.conn = nil
		m.lost(sessionFault(err), now)
	})
}

// channelListened records a completed LISTEN, and notifies the state machine after the last one.
func (l *Listener) channelListened() {
	l.pendingListens--
	if l.pendingListens == 0 {
		l.update((*machine).listened)
	}
}

// wakeHandler calls the function of one channel.
type wakeHandler struct {
	listener *Listener
	channel  string
	wake     func()
}

// HandleNotification implements [pgxlisten.Handler].
func (h *wakeHandler) HandleNotification(context.Context, *pgconn.Notification, *pgx.Conn) error {
	h.call()
	return nil
}

// HandleBacklog implements [pgxlisten.BacklogHandler]. Notifications from before the LISTEN are
// lost, so there may be work.
func (h *wakeHandler) HandleBacklog(context.Context, string, *pgx.Conn) error {
	h.listener.channelListened()
	h.call()
	return nil
}

func (h *wakeHandler) call() {
	defer func() {
		if p := recover(); p != nil {
			h.listener.cfg.Log.Error().Str("channel", h.channel).Interface("panic", p).
				Bytes("stack", debug.Stack()).Msg("listener handler panicked")
		}
	}()
	h.wake()
}

// probeHandler recognises the echoes of this listener's own probes.
type probeHandler struct{ listener *Listener }

// HandleNotification implements [pgxlisten.Handler].
func (h *probeHandler) HandleNotification(_ context.Context, n *pgconn.Notification, _ *pgx.Conn) error {
	l := h.listener
	digits, mine := strings.CutPrefix(n.Payload, l.id+":")
	if !mine {
		return nil
	}
	seq, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return nil // this listener never sends such a payload
	}
	l.update(func(m *machine, now time.Time) {
		accepted := m.echo(seq, now)
		if accepted {
			l.backoff.Reset()
		}
	})
	return nil
}

// HandleBacklog implements [pgxlisten.BacklogHandler].
func (h *probeHandler) HandleBacklog(context.Context, string, *pgx.Conn) error {
	h.listener.channelListened()
	return nil
}
