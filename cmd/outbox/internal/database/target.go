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
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// QueryTimeout bounds a command that only reads.
	QueryTimeout = 30 * time.Second
	// diagnosisTimeout is the sessionTimeout of status and doctor, which must answer in an incident.
	diagnosisTimeout = 3 * time.Second
	// MinSchemaVersion is the oldest version of the schema that commands work with.
	MinSchemaVersion = 14
)

// Target says where the database is, and where the user said so.
type Target struct {
	URL         string
	Source      string // a flag or variable
	Config      *pgxpool.Config
	SessionName string    // the name of the sessions in pg_stat_activity
	stderr      io.Writer // for the warning of hidden rows; nil: none is needed, or it was given
	// SessionTimeout limits the first statement after the login, which a full pooler queues. 0 means
	// no limit.
	SessionTimeout time.Duration
}

var ErrNoURL = cli.UsageErrorf("no database given: set --database-url, DATABASE_URL, or PGHOST, PGDATABASE and so on")

// address finds the database: by the flag, OUTBOX_DATABASE_URL, DATABASE_URL or PG*, in this order.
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
		// pgx reads them
		url = "postgres://"
		source = "the PG* variables"
	default:
		// psql would try a local socket. On the wrong machine, that would puzzle people.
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
	if target.SessionName != "status" && target.SessionName != "receive" { // one says it itself, the other only inserts
		target.stderr = app.Stderr
	}
	return target, nil
}

// Parse returns an error that does not show the address: it may contain a password.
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
			ctx, cancel := context.WithTimeout(ctx, target.SessionTimeout)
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

// ErrSessionTimeout says that a connection has run into its address's sessionTimeout.
var ErrSessionTimeout = errors.New("the login worked, but no session answered")

func (target *Target) ConnConfig(session string) *pgx.ConnConfig {
	config := target.Config.ConnConfig.Copy()
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = pgnames.Application + session
	}
	return config
}

// ConnectDirect opens a long-lived session as a worker does. main leads to the main address.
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

// Queries runs statements with our settings, which a connection through a pooler lacks.
func Queries(conn *pgx.Conn) *eventsdb.Queries { return eventsdb.New(pgsession.Statements(conn)) }

func Close(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	_ = conn.Close(ctx) // the work is done
}

// Database returns the name of the database. By default it is the user's.
func (target *Target) Database() string {
	return cmp.Or(target.Config.ConnConfig.Database, target.Config.ConnConfig.User)
}

// Server returns the host and port.
func (target *Target) Server() string {
	return errtext.Server(&target.Config.ConnConfig.Config)
}
