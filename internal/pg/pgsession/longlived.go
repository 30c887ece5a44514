package pgsession

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// A dead peer is noticed after idle + count × interval = 11 s of silence, or after userTimeout if
// sent data is not acknowledged.
const (
	keepaliveIdle     = 5 * time.Second
	keepaliveInterval = 2 * time.Second
	keepaliveCount    = 3
	userTimeout       = 10 * time.Second
)

// watchful are the additional settings of long-lived sessions, if the server has them: PostgreSQL
// manual, "Server Configuration".
var watchful = []setting{
	// The server notices a client that is gone while a statement runs (PostgreSQL 14, Linux).
	{"client_connection_check_interval", "1s"},
	// The server notices a client that is gone while the session is idle, and releases its locks.
	// Without effect on a Unix socket.
	{"tcp_keepalives_idle", seconds(keepaliveIdle)},
	{"tcp_keepalives_interval", seconds(keepaliveInterval)},
	{"tcp_keepalives_count", strconv.Itoa(keepaliveCount)},
	{"tcp_user_timeout", strconv.FormatInt(userTimeout.Milliseconds(), 10)},
	// Other workers see whether this one hangs. Only some roles may set it.
	{"track_activities", "on"},
}

type setting struct{ Name, Value string }

// Config is [Whole] for one long-lived session of a worker, for one connection at a time. Both ends
// notice within seconds if the other one is gone. The session's application_name is
// "outbox/<role>", followed by that of base.
//
// The settings are made after connecting, because a pooler refuses unknown startup parameters, and
// may change the name. Hooks of base are kept.
func Config(base *pgx.ConnConfig, role string) *pgx.ConnConfig {
	cfg := Whole(base)
	name := applicationName(role, cfg.RuntimeParams["application_name"])
	cfg.RuntimeParams["application_name"] = name

	if DropsNotifications(cfg) {
		cfg.OnNotification = noteRetry
	}

	// Not DialFunc, because base may have its own, such as a cloud provider's connector.
	wrap := cfg.AfterNetConnect
	cfg.AfterNetConnect = func(ctx context.Context, c *pgconn.Config, conn net.Conn) (net.Conn, error) {
		watchPeer(conn)
		if wrap != nil {
			return wrap(ctx, c, conn)
		}
		return conn, nil
	}

	keep := watchReads(cfg)
	before := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		keep(conn)
		if err := before(ctx, conn); err != nil || sessionOf(conn).doubt != nil {
			return err
		}
		if err := apply(ctx, conn, watchful); err != nil {
			return fmt.Errorf("set up session: %w", err)
		}
		return restoreName(ctx, conn, name)
	}
	return cfg
}

// restoreName sets application_name unless it begins with name. Workers and commands find sessions
// by that beginning, and Supabase's pooler puts its own name in front. A pooler's addition at the
// end stays, such as the client's host.
func restoreName(ctx context.Context, conn *pgconn.PgConn, name string) error {
	const sql = `SELECT pg_catalog.set_config('application_name', $1, false)
		WHERE NOT pg_catalog.starts_with(pg_catalog.current_setting('application_name'), $1)`
	_, err := conn.ExecParams(ctx, sql, [][]byte{[]byte(name)}, nil, nil, nil).Close()
	if err != nil {
		return fmt.Errorf("name the session: %w", err)
	}
	return nil
}

// DropsNotifications reports whether [Config] has made cfg for an owner. On other connections pgx
// keeps each notification until somebody waits for it.
func DropsNotifications(cfg *pgx.ConnConfig) bool {
	return strings.HasPrefix(cfg.RuntimeParams["application_name"], pgnames.OwnerApplication)
}

const retryNoticeKey = "outbox/retried"

// noteRetry drops a notification, but remembers that there was one of a retry.
func noteRetry(conn *pgconn.PgConn, n *pgconn.Notification) {
	if n.Channel == pgnames.RetryChannel {
		conn.CustomData()[retryNoticeKey] = true
	}
}

// TakeRetryNotice reports whether an owner's connection has received a notification on
// [pgnames.RetryChannel] since the last call. Only the goroutine that uses conn may call it.
func TakeRetryNotice(conn *pgx.Conn) bool {
	data := conn.PgConn().CustomData()
	_, noticed := data[retryNoticeKey]
	delete(data, retryNoticeKey)
	return noticed
}

// applicationName puts our part first, because the server cuts the name at 63 bytes.
func applicationName(role, given string) string {
	name := "outbox/" + role
	if given == "" || given == name || strings.HasPrefix(given, "outbox/") {
		return name
	}
	return name + " " + given
}

// apply makes the settings in one round trip, each in a transaction of its own, so that one can
// fail alone.
func apply(ctx context.Context, conn *pgconn.PgConn, settings []setting) error {
	// current_setting skips what the server does not have, without an error in its log.
	const sql = `SELECT pg_catalog.set_config($1, $2, false) WHERE pg_catalog.current_setting($1, true) <> $2`
	p := conn.StartPipeline(ctx)
	for _, s := range settings {
		p.SendQueryParams(sql, [][]byte{[]byte(s.Name), []byte(s.Value)}, nil, nil, nil)
		p.SendPipelineSync()
	}
	err := p.Flush()
	for done := false; err == nil && !done; {
		done, err = readResult(p)
	}
	closeErr := p.Close()
	if err == nil {
		err = closeErr
	}
	return err
}

// readResult reads the next result of p; done means that there was none left.
func readResult(p *pgconn.Pipeline) (done bool, err error) {
	result, err := p.GetResults()
	if rows, ok := result.(*pgconn.ResultReader); ok {
		_, err = rows.Close()
	}
	if dispensable(err) {
		return false, nil
	}
	return result == nil, err
}

// dispensable reports whether a session can do without the setting that failed with err.
func dispensable(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && slices.Contains([]string{
		"22023", // invalid_parameter_value: not on the server's platform
		"42501", // insufficient_privilege: a managed server's restriction
	}, pgErr.Code)
}

// watchPeer makes the kernel notice a dead peer of a TCP connection. A system that refuses goes
// without.
func watchPeer(conn net.Conn) {
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable:   true,
		Idle:     keepaliveIdle,
		Interval: keepaliveInterval,
		Count:    keepaliveCount,
	})
	setUserTimeout(tcp, userTimeout)
}

func seconds(d time.Duration) string { return strconv.Itoa(int(d / time.Second)) }
