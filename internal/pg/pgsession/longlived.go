package pgsession

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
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

// livenessSettings are the additional settings of long-lived sessions. Those that the server does
// not support are skipped. See the PostgreSQL manual, "Server Configuration".
var livenessSettings = []setting{
	// Detect a lost client while a statement runs (PostgreSQL 14 or later, on Linux).
	{"client_connection_check_interval", "1s"},
	// Detect a lost client while the session is idle, so that its locks are released. These have no
	// effect on a Unix socket.
	{"tcp_keepalives_idle", seconds(keepaliveIdle)},
	{"tcp_keepalives_interval", seconds(keepaliveInterval)},
	{"tcp_keepalives_count", strconv.Itoa(keepaliveCount)},
	{"tcp_user_timeout", strconv.FormatInt(userTimeout.Milliseconds(), 10)},
	// Let other workers see whether this worker hangs. Only privileged roles may set this.
	{"track_activities", "on"},
}

type setting struct{ Name, Value string }

// Config extends [Dedicated] for a worker's long-lived session. Client and server each detect
// within seconds that the other is gone. The session's application_name is "outbox/<role>",
// followed by the name in base. Use the result for only one connection at a time.
//
// The settings are applied after connecting, because a pooler rejects unknown startup parameters
// and may change application_name. The other hooks of base still run.
func Config(base *pgx.ConnConfig, role string) *pgx.ConnConfig {
	cfg := base.Copy()
	name := applicationName(role, cfg.RuntimeParams["application_name"])
	// Workers and commands find sessions by this prefix, but Supabase's pooler prepends its own
	// name. A suffix that a pooler has added, such as the client's host, is kept.
	settings := append(slices.Clone(livenessSettings), setting{"application_name", name})
	installSettings(cfg, &base.Config, settings...)
	cfg.RuntimeParams["application_name"] = name

	cfg.OnNotification = nil // A service's callback would take the worker's notifications.
	if DropsNotifications(cfg) {
		cfg.OnNotification = recordRetryNotice
	}

	// Leave DialFunc alone, because base may have its own, such as a cloud provider's connector.
	wrap := cfg.AfterNetConnect
	cfg.AfterNetConnect = func(ctx context.Context, c *pgconn.Config, conn net.Conn) (net.Conn, error) {
		detectDeadPeer(conn)
		if wrap != nil {
			return wrap(ctx, c, conn)
		}
		return conn, nil
	}

	attachReader := watchReads(cfg)
	previousHook := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		attachReader(conn)
		return previousHook(ctx, conn)
	}
	return cfg
}

// DropsNotifications reports whether [Config] made cfg for an owner's connection, which holds a
// worker's locks and discards notifications. On other connections, pgx buffers notifications until
// WaitForNotification is called.
func DropsNotifications(cfg *pgx.ConnConfig) bool {
	return strings.HasPrefix(cfg.RuntimeParams["application_name"], pgnames.OwnerApplication)
}

const retryNoticeKey = "outbox/retried"

// recordRetryNotice discards a notification, but sets a flag if it announced a retry.
func recordRetryNotice(conn *pgconn.PgConn, n *pgconn.Notification) {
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

// applicationName puts the Outbox prefix first, because the server truncates the name to 63 bytes.
func applicationName(role, given string) string {
	name := "outbox/" + role
	if given == "" || given == name || strings.HasPrefix(given, "outbox/") {
		return name
	}
	return name + " " + given
}

// applySettings runs the required statements and applies the optional settings, in one round trip.
// Each setting has its own transaction, so that one failure does not undo the others.
func applySettings(ctx context.Context, conn *pgconn.PgConn, optional []setting, required ...string) error {
	// The WHERE clause skips unknown settings without causing an error in the server's log.
	const sql = `SELECT pg_catalog.set_config($1, $2, false) WHERE pg_catalog.current_setting($1, true) <> $2
		AND NOT ($1 = 'application_name' AND pg_catalog.starts_with(pg_catalog.current_setting($1, true), $2))`
	timeout.Progress(ctx)
	p := conn.StartPipeline(ctx)
	for _, statement := range required {
		p.SendQueryParams(statement, nil, nil, nil, nil)
	}
	if len(required) > 0 {
		p.SendPipelineSync()
	}
	for _, s := range optional {
		p.SendQueryParams(sql, [][]byte{[]byte(s.Name), []byte(s.Value)}, nil, nil, nil)
		p.SendPipelineSync()
	}
	err := p.Flush()
	done := false
	for i := 0; err == nil && !done; i++ {
		done, err = readResult(p)
		if i >= len(required) && isUnsupportedSetting(err) {
			err = nil
		}
	}
	return cmp.Or(err, p.Close())
}

// readResult consumes the next result of p. done is true if no result was left.
func readResult(p *pgconn.Pipeline) (done bool, err error) {
	result, err := p.GetResults()
	if rows, ok := result.(*pgconn.ResultReader); ok {
		_, err = rows.Close()
	}
	return result == nil && err == nil, err
}

// isUnsupportedSetting reports whether err means that the server's platform does not support a
// setting, or that a managed server forbids it. The session works without such a setting.
func isUnsupportedSetting(err error) bool {
	state := errtext.SQLState(err)
	return state == errtext.InvalidParameterValue || state == errtext.InsufficientPrivilege
}

// detectDeadPeer enables keepalives and the user timeout on a TCP connection. It ignores errors,
// because not every system supports these options.
func detectDeadPeer(conn net.Conn) {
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
