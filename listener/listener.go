package listener

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgxlisten"

	"github.com/outbox/outbox/internal/lib/pause"
)

const (
	// firstDelay and maxDelay limit the pause before a reconnect, which is random within ± 50 %:
	// 50–150 ms at first, 1–3 s in the end. So the listeners of one database do not reconnect all
	// at once.
	firstDelay = 100 * time.Millisecond
	maxDelay   = 2 * time.Second

	// pgxlistenDelay is pgxlisten's own pause. The pause that matters is in connect, but pgxlisten
	// takes 0 for one minute, and does not pause at all if it is negative.
	pgxlistenDelay = time.Millisecond

	// sendTimeout limits sending one probe. It is longer than the wait for the echo: a pool that is
	// busy for a moment is no fault.
	sendTimeout = 5 * time.Second
)

// Listener keeps a LISTEN session and calls the handlers of its channels. Make one with [New] and
// start it with [Listener.Run]. The other methods can be called at any time, from any goroutine.
type Listener struct {
	cfg     Config
	id      string        // marks this listener's probes
	running atomic.Bool   // Run has been called
	kick    chan struct{} // wakes watch after a change of the machine

	mu      sync.Mutex
	machine machine
	conn    *pgx.Conn // the newest session

	// Used only by the goroutine of pgxlisten.
	pause    *backoff.ExponentialBackOff
	tried    bool // Connect has been called before
	unlisted int  // channels of this session on which LISTEN has not been answered yet
}

// New returns a listener, or everything that is wrong with cfg. It does not connect.
func New(cfg Config) (*Listener, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("listener config: %w", err)
	}
	cfg = cfg.withDefaults()
	return &Listener{
		cfg:  cfg,
		id:   rand.Text(),
		kick: make(chan struct{}, 1),
		machine: machine{
			timing: timing{listen: cfg.ConnectTimeout, interval: cfg.ProbeInterval, echo: cfg.ProbeTimeout},
			reason: "starting",
		},
		pause: backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(firstDelay),
			backoff.WithMaxInterval(maxDelay),
			backoff.WithMultiplier(2),
			backoff.WithRandomizationFactor(0.5),
			backoff.WithMaxElapsedTime(0), // never give up
		),
	}, nil
}

// Run listens until ctx ends, and then returns nil. An unreachable server or a wrong password does
// not end it: [Listener.State] and the log tell. Run can be called once.
func (l *Listener) Run(ctx context.Context) error {
	if !l.running.CompareAndSwap(false, true) {
		return errors.New("listener: Run was called before")
	}
	watchCtx, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { l.watch(watchCtx) })

	err := l.sessions().Listen(ctx)

	stop()
	watching.Wait()
	l.update(func(m *machine, _ time.Time) { m.stopped() })
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("listen: %w", err)
}

// State returns what the listener knows about itself. It is cheap.
func (l *Listener) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.machine.state()
}

// Healthy reports whether notifications are known to arrive: see [State].
func (l *Listener) Healthy() bool { return l.State().Healthy }

// Suspect tells the listener that work was found which no notification announced. It sends a probe
// at once, and is not healthy until the echo comes. Nothing is logged unless the echo stays away,
// because a poll can be faster than a notification.
func (l *Listener) Suspect(reason string) {
	l.update(func(m *machine, now time.Time) { m.suspect(reason, now) })
}

// watch reports changes, sends probes, and closes sessions that do not answer.
func (l *Listener) watch(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()
	abandon := func() {}
	defer func() { abandon() }()

	for {
		next := l.tick()
		for _, c := range next.changes {
			l.tell(c)
		}
		switch next.action {
		case sendProbe:
			abandon() // the probe of an earlier session, if its sending still hangs
			sendCtx, cancel := context.WithTimeout(ctx, sendTimeout)
			abandon = cancel
			sending.Go(func() {
				if !l.spareProbe(sendCtx, next.seq, next.conn) {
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
		case <-l.kick:
		case <-due:
		}
	}
}

// todo is what the machine wants done, and when to ask it again.
type todo struct {
	action  action
	seq     uint64    // of the probe to send
	conn    *pgx.Conn // to check or to close
	changes []change
	due     time.Time
}

func (l *Listener) tick() todo {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := &l.machine
	// tick comes first, because it changes the rest.
	act := m.tick(time.Now())
	return todo{action: act, seq: m.seq, conn: l.conn, changes: m.takeChanges(), due: m.due}
}

// update changes the machine and wakes watch.
func (l *Listener) update(f func(m *machine, now time.Time)) {
	l.mu.Lock()
	f(&l.machine, time.Now())
	l.mu.Unlock()
	pause.Signal(l.kick)
}

func (l *Listener) tell(c change) {
	if c.state.Degraded {
		l.cfg.Log.Warn().Str("reason", c.state.Reason).Int64("reconnects", c.state.Reconnects).Msg("listener degraded")
	} else {
		l.cfg.Log.Info().Int64("reconnects", c.state.Reconnects).Int64("down_for_ms", c.downFor.Milliseconds()).Msg("listener healthy")
	}
	if !c.repeated {
		l.cfg.OnChange(c.state)
	}
}

// spareProbe reports whether Config.Alive has made a probe unnecessary. Alive can only keep trust:
// a start, a fault and a suspicion need a real echo.
func (l *Listener) spareProbe(ctx context.Context, seq uint64, conn *pgx.Conn) (spared bool) {
	if l.cfg.Alive == nil || !l.Healthy() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, l.cfg.ProbeTimeout)
	defer cancel()
	if l.cfg.Alive(ctx, conn) {
		l.update(func(m *machine, now time.Time) { spared = m.trust == trusted && m.echo(seq, now) })
	}
	return spared
}

func (l *Listener) sendProbe(ctx context.Context, seq uint64) {
	err := l.cfg.SendProbe(ctx, l.id+":"+strconv.FormatUint(seq, 10))
	l.update(func(m *machine, now time.Time) {
		if err != nil {
			m.unsent(seq, unsent(err), now)
		} else {
			m.sent(seq, now)
		}
	})
}

// disconnect makes the session's pending read fail, so that pgxlisten reconnects. It sets a
// deadline and does not close the socket: pgx answers a closed socket with a cancel request, on
// which a dead peer would hold it for 15 s.
func disconnect(conn *pgx.Conn) {
	// An error means that the socket is closed already.
	_ = conn.PgConn().Conn().SetDeadline(time.Unix(1, 0))
}

// sessions returns the pgxlisten listener whose callbacks drive the machine. One goroutine makes
// all the calls below.
func (l *Listener) sessions() *pgxlisten.Listener {
	s := &pgxlisten.Listener{Connect: l.connect, LogError: l.sessionError, ReconnectDelay: pgxlistenDelay}
	for channel, wake := range l.cfg.Handlers {
		s.Handle(channel, &wakeHandler{listener: l, channel: channel, wake: wake})
	}
	s.Handle(l.cfg.ProbeChannel, &probeHandler{listener: l})
	return s
}

// connect opens the next session, after a pause if it is not the first. The pause grows until a
// session hears a probe.
func (l *Listener) connect(ctx context.Context) (*pgx.Conn, error) {
	if l.tried {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(l.pause.NextBackOff()):
		}
	}
	l.tried = true
	connectCtx, cancel := context.WithTimeout(ctx, l.cfg.ConnectTimeout)
	defer cancel()
	conn, err := l.cfg.Connect(connectCtx)
	if err != nil {
		return nil, err
	}
	l.unlisted = len(l.cfg.Handlers) + 1
	l.update(func(m *machine, now time.Time) {
		l.conn = conn
		m.connected(now)
	})
	return conn, nil
}

// sessionError takes the errors that pgxlisten reports. Each ends the session, except a
// notification for an unknown channel, which a pooler can deliver.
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

// channelListened counts the channels of a new session that listen.
func (l *Listener) channelListened() {
	l.unlisted--
	if l.unlisted == 0 {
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
		return nil // forged: not this listener's spelling
	}
	l.update(func(m *machine, now time.Time) {
		if m.echo(seq, now) {
			l.pause.Reset()
		}
	})
	return nil
}

// HandleBacklog implements [pgxlisten.BacklogHandler].
func (h *probeHandler) HandleBacklog(context.Context, string, *pgx.Conn) error {
	h.listener.channelListened()
	return nil
}
