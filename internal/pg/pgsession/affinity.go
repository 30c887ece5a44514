package pgsession

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const (
	// secondSessionTimeout is how long the second connection may wait for a server session.
	secondSessionTimeout = 5 * time.Second
	// alternations is the number of rounds in [affinityCheck.alternate].
	alternations = 4
	// idleWait is how long an idle connection waits for its notification. A later one only makes
	// the check take longer.
	idleWait = 200 * time.Millisecond
	// maxLogins limits [affinityCheck.reconnect]. A quiet pooler of n processes passes that step
	// with a probability of (1-1/n)^32: two in a million for three, and 0.3% for six.
	maxLogins = 32
)

// errInconclusive means that notifications cannot show whether a proxy keeps sessions.
var errInconclusive = errors.New("the test notification was refused, dropped or delayed")

// affinityCheck tests a connection through a proxy, with a second connection to the same address.
type affinityCheck struct {
	config        *pgconn.Config
	first, second client
	channel       string
	heard         int // the notifications that second has received on channel
}

// client is a connection, and the process id of the server session that it had at first.
type client struct {
	conn *pgconn.PgConn
	pid  int32
}

// checkAffinity returns nil if first, which was opened with config, keeps its server session, and
// [ErrPooled] behind a transaction pooler. A standby cannot give the proof, and yields
// [ErrStandby]. Such a connection still works, with settings for each transaction.
func checkAffinity(ctx context.Context, first client, config *pgconn.Config) error {
	c := &affinityCheck{config: config.Copy(), first: first, channel: "outbox_affinity_" + strings.ToLower(rand.Text())}
	c.config.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) {
		if n.Channel == c.channel {
			c.heard++
		}
	}
	defer c.closeSecond(ctx)
	err := c.openSecond(ctx)
	if err != nil {
		return err
	}
	passedBefore := ctx.Value(passedBeforeKey{}) != nil
	if !passedBefore {
		err = c.alternate(ctx)
		if err != nil {
			return err
		}
	}
	err = c.notifyIdle(ctx)
	undecided := errors.Is(err, errInconclusive) || errors.Is(err, ErrStandby)
	if passedBefore && undecided {
		err = cmp.Or(c.alternate(ctx), err)
	}
	if errors.Is(err, errInconclusive) {
		return c.reconnect(ctx)
	}
	return err
}

type passedBeforeKey struct{}

// WithPassedAddress returns a context for connecting to an address whose last connection has kept
// its session. The new connection must still give its own proof. It only omits the round trips that
// protect a transaction pooler's sessions from the proof's LISTEN.
func WithPassedAddress(ctx context.Context) context.Context {
	return context.WithValue(ctx, passedBeforeKey{}, true)
}

// openSecond returns [ErrPooled] if the new connection gets the session of the first.
func (c *affinityCheck) openSecond(ctx context.Context) (err error) {
	timeout.Progress(ctx)
	ctx, cancel := timeout.PerWait(ctx, secondSessionTimeout)
	defer cancel()
	c.second.conn, err = pgconn.ConnectConfig(ctx, c.config)
	if err != nil {
		return fmt.Errorf("open a second connection, which shows whether a pooler keeps sessions: %w", err)
	}
	c.second.pid, err = firstPID(ctx, c.second.conn)
	if c.second.pid == c.first.pid {
		return ErrPooled
	}
	return err
}

func (c *affinityCheck) closeSecond(ctx context.Context) {
	if c.second.conn != nil {
		_ = c.second.conn.Close(ctx) // Close releases the socket even if it fails.
	}
}

// alternate detects a pooler that is busy or rotates its sessions, where a LISTEN would be left
// behind. It proves nothing: two quiet pooler processes each reuse one session.
func (c *affinityCheck) alternate(ctx context.Context) error {
	for range alternations {
		for _, client := range []client{c.first, c.first, c.second} {
			err := client.exec(ctx, "")
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// notifyIdle is the proof. An idle client of a transaction pooler has no session, so it gets no
// notification. The server sends a notification before its next response, so no timeout decides
// that one is lost.
func (c *affinityCheck) notifyIdle(ctx context.Context) error {
	// NOTIFY takes a server-wide lock, which a publisher keeps while it waits for a standby.
	notify := "SET LOCAL lock_timeout = '1s'; NOTIFY " + c.channel + ";"
	// A session's own notification is part of the response, which a transaction pooler forwards.
	err := c.second.exec(ctx, "LISTEN "+c.channel+";"+notify)
	switch {
	case errors.Is(err, ErrPooled):
		return err
	case errtext.SQLState(err) == errtext.ReadOnlyTransaction:
		return ErrStandby
	case err != nil:
		return errInconclusive
	}
	forwards := c.heard == 1

	err = c.first.exec(ctx, notify)
	waitCtx, cancel := context.WithTimeout(ctx, idleWait)
	defer cancel()
	waitErr := err
	for forwards && c.heard == 1 && waitErr == nil {
		waitErr = c.second.conn.WaitForNotification(waitCtx)
	}
	heardWhileIdle := c.heard == 2

	unlistenErr := c.second.exec(ctx, "UNLISTEN "+c.channel+";")
	err = errors.Join(err, unlistenErr)
	switch {
	case errors.Is(err, ErrPooled):
		return ErrPooled
	case err == nil && forwards && c.heard == 1:
		return c.explainSilence(ctx)
	case heardWhileIdle:
		return nil
	}
	return errInconclusive
}

// explainSilence returns why the idle connection has missed its notification.
func (c *affinityCheck) explainSilence(ctx context.Context) error {
	var databases []string
	for _, client := range []client{c.first, c.second} {
		timeout.Progress(ctx)
		result := client.conn.ExecParams(ctx, eventsdb.DatabaseIdentity, nil, nil, nil, nil).Read()
		if result.Err != nil {
			return fmt.Errorf("identify the database: %w", result.Err)
		}
		databases = append(databases, string(result.Rows[0][0]))
	}
	if databases[0] != databases[1] {
		return ErrSeveralDatabases
	}
	return ErrPooled
}

// reconnect tests a proxy without notifications. It replaces the second connection until one takes
// its session with it, which a pooler's client does not. A session pooler keeps its sessions too,
// and passes because no connection ever gets that of the first.
func (c *affinityCheck) reconnect(ctx context.Context) error {
	for range maxLogins {
		closedPID := strconv.AppendInt(nil, int64(c.second.pid), 10)
		c.closeSecond(ctx)
		err := c.first.exec(ctx, "")
		if err != nil {
			return err
		}
		left := c.first.conn.ExecParams(ctx, eventsdb.SessionByPID, [][]byte{closedPID}, nil, nil, nil).Read()
		if left.Err != nil || len(left.Rows) == 0 {
			return left.Err
		}
		err = c.openSecond(ctx)
		if err != nil {
			return err
		}
	}
	return nil
}

// exec runs statements, each with its semicolon, in one transaction and one round trip. It returns
// [ErrPooled] if they ran in another session than the client's first.
func (c client) exec(ctx context.Context, statements string) error {
	timeout.Progress(ctx)
	results, err := c.conn.Exec(ctx, statements+eventsdb.BackendPID).ReadAll()
	if err != nil {
		return explainNoPID(ctx, err)
	}
	pid := results[len(results)-1].Rows[0][0]
	if string(pid) != strconv.Itoa(int(c.pid)) {
		return ErrPooled
	}
	return nil
}
