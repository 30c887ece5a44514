package database

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// QueryTimeout limits each statement of a read-only command.
	QueryTimeout = 30 * time.Second
	// diagnosisTimeout is the SessionTimeout of status and doctor, which must answer quickly during
	// an incident.
	diagnosisTimeout = 3 * time.Second
)

// Target is the database that a command connects to.
type Target struct {
	URL string
	// Source names the flag or variable that URL came from, for error messages.
	Source string
	Config *pgxpool.Config
	// SessionName is the suffix of application_name in pg_stat_activity.
	SessionName string
	// stderr receives the warning about row-level security. It is nil if the check is unnecessary
	// or has already run.
	stderr io.Writer
	// SessionTimeout limits the wait for the first statement after the login. A pooler without a
	// free server session accepts the login, but queues that statement. Zero means no limit.
	SessionTimeout time.Duration
}

// ErrNoURL is returned by [Resolve] if neither a flag nor a variable names a database.
var ErrNoURL = cli.UsageErrorf("no database given: set --database-url, DATABASE_URL, or PGHOST, PGDATABASE and so on")

// Resolve finds the connection URL in --database-url, OUTBOX_DATABASE_URL, DATABASE_URL or the PG*
// variables, in that order.
func Resolve(app *cli.App, cmd *cobra.Command, flags *Flags) (*Target, error) {
	url := flags.URL
	source := app.FlagSource("database-url")
	env := app.Env
	switch {
	case url != "":
	case cmd.Flags().Changed("database-url"):
		return nil, cli.UsageErrorf("--database-url is empty")
	case env["DATABASE_URL"] != "":
		url = env["DATABASE_URL"]
		source = "DATABASE_URL"
	case env["PGHOST"]+env["PGPORT"]+env["PGDATABASE"]+env["PGUSER"]+env["PGSERVICE"] != "":
		// pgx fills in an empty URL from the PG* variables.
		url = "postgres://"
		source = "the PG* variables"
	default:
		// psql would try a local socket here, which is confusing on the wrong machine.
		return nil, ErrNoURL
	}

	target, err := Parse(url, source)
	if err != nil {
		return nil, err
	}
	connect := target.Config.ConnConfig
	if connect.ConnectTimeout == 0 || cmd.Flags().Changed("connect-timeout") {
		connect.ConnectTimeout = time.Duration(flags.connectTimeout)
	}

	target.SessionName = strings.ReplaceAll(cli.CommandName(cmd), " ", "-")
	if target.SessionName == "status" || target.SessionName == "doctor" {
		target.SessionTimeout = diagnosisTimeout
		if cmd.Flags().Changed("connect-timeout") {
			target.SessionTimeout = connect.ConnectTimeout
		}
	}
	// `outbox status` reports row-level security itself, and `outbox receive` only inserts.
	if target.SessionName != "status" && target.SessionName != "receive" {
		target.stderr = app.Stderr
	}
	return target, nil
}

// Parse parses a connection URL. An error names source and omits the URL, which may contain a
// password.
func Parse(url, source string) (*Target, error) {
	config, err := pgsession.ParseAddress(url)
	if err != nil {
		return nil, cli.UsageErrorf("%s: %s", source, err)
	}
	return &Target{URL: url, Source: source, Config: config}, nil
}

// Connect opens one connection.
func (target *Target) Connect(ctx context.Context) (*pgx.Conn, error) {
	config := target.ConnConfig(target.SessionName)
	// A few statements are not worth preparing, and a transaction pooler loses prepared ones.
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	if setUp := config.AfterConnect; setUp != nil && target.SessionTimeout > 0 {
		config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			ctx, cancel := timeout.PerWait(ctx, target.SessionTimeout)
			defer cancel()
			err := setUp(ctx, conn)
			if errors.Is(err, pgsession.ErrNoSession) {
				return ErrSessionTimeout
			}
			return err
		}
	}
	return pgx.ConnectConfig(ctx, config)
}

// ErrSessionTimeout is returned by [Target.Connect] if the Target's SessionTimeout expires.
var ErrSessionTimeout = errors.New("the login worked, but no session answered")

// ConnConfig returns a copy of the connection settings. session becomes the suffix of
// application_name, unless the user has set one.
func (target *Target) ConnConfig(session string) *pgx.ConnConfig {
	config := target.Config.ConnConfig.Copy()
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = pgnames.Application + session
	}
	return config
}

// PoolConfig returns the settings of a pool that opens up to size connections on demand. See
// [Target.ConnConfig] for session.
func (target *Target) PoolConfig(session string, size int32) *pgxpool.Config {
	config := target.Config.Copy()
	config.ConnConfig = target.ConnConfig(session)
	config.MaxConns = size
	config.MinConns = 0
	config.MinIdleConns = 0
	return config
}

// ConnectDirect opens a long-lived session as a worker does, and verifies that the session is not
// pooled and reaches the same database as main.
func (target *Target) ConnectDirect(ctx context.Context, main *pgx.Conn, role string) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, pgsession.Config(target.Config.ConnConfig, role))
	if err != nil {
		return nil, err
	}
	if err := pgsession.CheckDirect(ctx, main, conn); err != nil {
		Close(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// Queries returns queries that apply the outbox's session settings, even through a pooler.
func Queries(conn *pgx.Conn) *eventsdb.Queries { return eventsdb.New(pgsession.Statements(conn)) }

// Close closes conn gracefully, even if ctx is cancelled.
func Close(ctx context.Context, conn *pgx.Conn) { closeAfterCancel(ctx, conn, time.Second) }

// closeAfterCancel also waits, up to limit, for the request with which pgx cancels an interrupted
// statement in the background. PgBouncer 1.18 can crash if the process exits during that request.
func closeAfterCancel(ctx context.Context, conn *pgx.Conn, limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	_ = conn.Close(ctx) // The work is done, so an error does not matter.
	select {
	case <-conn.PgConn().CleanupDone():
	case <-time.After(limit):
	}
}

// Database returns the name of the database, which defaults to the user name.
func (target *Target) Database() string {
	return cmp.Or(target.Config.ConnConfig.Database, target.Config.ConnConfig.User)
}

// Server returns the host and port.
func (target *Target) Server() string {
	return errtext.Server(&target.Config.ConnConfig.Config)
}
