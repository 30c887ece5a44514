package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
)

const (
	// queryTimeout bounds a command that only reads.
	queryTimeout = 30 * time.Second
	// diagnosisTimeout is the sessionTimeout of status and doctor, which must answer in an incident.
	diagnosisTimeout = 3 * time.Second
	// oldestSchema is the oldest version of the schema that commands work with.
	oldestSchema = 14
)

// onDatabase makes cmd work on a database. check looks at the arguments and flags first, so that
// the user sees every mistake at once. A nil check is for commands without arguments.
func onDatabase(a *app, cmd *cobra.Command, check cobra.PositionalArgs, do func(context.Context, *address) error) *cobra.Command {
	var db databaseFlags
	db.add(cmd)
	if cmd.Args == nil {
		cmd.Args = noArguments
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		addr, err := a.address(cmd, &db)
		if check != nil {
			err = errors.Join(err, check(cmd, args))
		}
		if err != nil {
			return err
		}
		return addr.explain(do(cmd.Context(), addr))
	}
	return cmd
}

// onOutbox makes cmd change an outbox, however long that takes. It has no arguments.
func onOutbox(a *app, cmd *cobra.Command, do func(context.Context, *pgx.Conn) error) *cobra.Command {
	return onDatabase(a, cmd, nil, func(ctx context.Context, addr *address) error { return addr.withOutbox(ctx, 0, do) })
}

// databaseFlags are the flags of every command that needs the database.
type databaseFlags struct {
	url            string
	connectTimeout duration
}

func (d *databaseFlags) add(cmd *cobra.Command) {
	d.connectTimeout = duration(outbox.DefaultConnectTimeout)
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&d.url, "database-url", "", "the database's `URL`, postgres://user:password@host/name, or host=… dbname=…. "+
		"Without it: DATABASE_URL, or PGHOST, PGDATABASE and so on")
	cmd.Flags().Var(&d.connectTimeout, "connect-timeout", "how long connecting may take")
}

// address says where the database is, and where the user said so.
type address struct {
	url     string
	source  string // a flag or variable
	config  *pgxpool.Config
	session string    // the name of the sessions in pg_stat_activity
	stderr  io.Writer // for the warning of hidden rows; nil: none is needed, or it was given
	// sessionTimeout limits the first statement after the login, which a full pooler queues. 0 means
	// no limit.
	sessionTimeout time.Duration
}

var errNoDatabase = usageErrorf("no database given: set --database-url, DATABASE_URL, or PGHOST, PGDATABASE and so on")

// address finds the database: by the flag, OUTBOX_DATABASE_URL, DATABASE_URL or PG*, in this order.
func (a *app) address(cmd *cobra.Command, flags *databaseFlags) (*address, error) {
	url := flags.url
	source := a.spelled("database-url")
	env := a.environment
	switch {
	case url != "":
	case cmd.Flags().Changed("database-url"):
		return nil, usageErrorf("--database-url is empty")
	case env["DATABASE_URL"] != "":
		url = env["DATABASE_URL"]
		source = "DATABASE_URL"
	case env["PGHOST"]+env["PGPORT"]+env["PGDATABASE"]+env["PGUSER"]+env["PGSERVICE"] != "":
		// pgx reads them
		url = "postgres://"
		source = "the PG* variables"
	default:
		// psql would try a local socket. On the wrong machine, that would puzzle people.
		return nil, errNoDatabase
	}
	addr, err := parseAddress(url, source)
	if err != nil {
		return nil, err
	}
	connect := addr.config.ConnConfig
	if connect.ConnectTimeout == 0 || cmd.Flags().Changed("connect-timeout") {
		connect.ConnectTimeout = time.Duration(flags.connectTimeout)
	}
	addr.session = strings.ReplaceAll(commandName(cmd), " ", "-")
	if addr.session == "status" || addr.session == "doctor" {
		addr.sessionTimeout = diagnosisTimeout
		if cmd.Flags().Changed("connect-timeout") {
			addr.sessionTimeout = connect.ConnectTimeout
		}
	}
	if addr.session != "status" && addr.session != "receive" { // one says it itself, the other only inserts
		addr.stderr = a.stderr
	}
	return addr, nil
}

// parseAddress returns an error that does not show the address: it may contain a password.
func parseAddress(url, source string) (*address, error) {
	config, err := pgsession.ParseAddress(url)
	if err != nil {
		return nil, usageErrorf("%s: %s", source, err)
	}
	return &address{url: url, source: source, config: config}, nil
}

// connect opens one connection.
func (addr *address) connect(ctx context.Context) (*pgx.Conn, error) {
	config := addr.connConfig(addr.session)
	// A few statements are not worth preparing, and a transaction pooler loses prepared ones.
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	if setUp := config.AfterConnect; setUp != nil && addr.sessionTimeout > 0 {
		config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			ctx, cancel := context.WithTimeout(ctx, addr.sessionTimeout)
			defer cancel()
			err := setUp(ctx, conn)
			if errors.Is(err, pgsession.ErrNoSession) {
				return errNoAnswer
			}
			return err
		}
	}
	return pgx.ConnectConfig(ctx, config)
}

// errNoAnswer says that a connection has run into its address's sessionTimeout.
var errNoAnswer = errors.New("the login worked, but no session answered")

func (addr *address) connConfig(session string) *pgx.ConnConfig {
	config := addr.config.ConnConfig.Copy()
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = pgnames.Application + session
	}
	return config
}

// connectDirect opens a long-lived session as a worker does. main leads to the main address.
func (addr *address) connectDirect(ctx context.Context, main *pgx.Conn, role string) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, pgsession.Config(addr.config.ConnConfig, role))
	if err != nil {
		return nil, err
	}
	if err := pgsession.CheckDirect(ctx, main, conn); err != nil {
		closeConn(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// queries runs statements with our settings, which a connection through a pooler lacks.
func queries(conn *pgx.Conn) *eventsdb.Queries { return eventsdb.New(pgsession.Statements(conn)) }

func closeConn(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	_ = conn.Close(ctx) // the work is done
}

// withOutbox calls do with a connection to a database that has the schema. It takes at most limit;
// 0: as long as it takes.
func (addr *address) withOutbox(ctx context.Context, limit time.Duration, do func(context.Context, *pgx.Conn) error) error {
	l := &link{address: addr}
	defer l.close(ctx)
	return l.use(ctx, limit, do)
}

// link is a connection to an outbox that can be used again. It connects when it has to.
type link struct {
	address *address
	conn    *pgx.Conn
	waits   func(*incident.Incident) // is told once if a table is locked against reads; may be nil
}

func (l *link) use(ctx context.Context, limit time.Duration, do func(context.Context, *pgx.Conn) error) (err error) {
	if l.conn == nil || l.conn.IsClosed() {
		l.conn, err = l.address.connect(ctx)
		if err != nil {
			return l.address.explain(err)
		}
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	if l.waits != nil {
		defer incident.Watch(ctx, l.address.findLock, l.waits)()
	}
	_, version, err := readSchema(ctx, queries(l.conn))
	if err == nil {
		l.address.warnOfHiddenRows(ctx, l.conn)
		err = explainOldSchema(do(ctx, l.conn), version)
	}
	timedOut := err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded)
	if timedOut || errtext.SQLState(err) == errtext.LockNotAvailable {
		lock, _ := l.address.findLock(context.WithoutCancel(ctx)) // The first error says more.
		if lock != nil {
			return explain(err, "%s", lock)
		}
	}
	if timedOut {
		return explain(err, "no answer within %s: narrow a list by --type, --aggregate or --newer-than, or run `outbox doctor`", limit)
	}
	return l.address.explain(explainPrivilege(err, l.conn.Config().User))
}

// findLock returns the lock that a command may be waiting for, or nil. It uses a connection of its
// own, because that of the command is busy or closed.
func (addr *address) findLock(ctx context.Context) (*incident.Incident, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*incident.LockedAfter)
	defer cancel()
	conn, err := addr.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer closeConn(ctx, conn)
	return incident.FindLock(ctx, queries(conn), incident.Workers{})
}

// warnOfHiddenRows says once that an empty result may be due to row-level security.
func (addr *address) warnOfHiddenRows(ctx context.Context, conn *pgx.Conn) {
	if addr.stderr == nil {
		return
	}
	hidden, err := queries(conn).RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}})
	if err == nil && len(hidden) > 0 {
		fmt.Fprintf(addr.stderr, "outbox: row-level security can keep rows of events.%s from role %q: see `outbox doctor`\n", hidden[0].Name, hidden[0].Role)
	}
	addr.stderr = nil
}

func (l *link) close(ctx context.Context) {
	if l.conn != nil {
		closeConn(ctx, l.conn)
	}
}

// readSchema returns facts about the schema and its version, or an error if commands cannot use it.
func readSchema(ctx context.Context, queries *eventsdb.Queries) (there eventsdb.SchemaThereRow, version int32, err error) {
	there, err = queries.SchemaThere(ctx)
	if err != nil {
		return there, 0, fmt.Errorf("look for the schema: %w", err)
	}
	if !there.Versioned {
		return there, 0, preflight.Unmigrated(there)
	}
	version, err = queries.SchemaVersion(ctx)
	if err != nil {
		return there, 0, fmt.Errorf("read the schema's version: %w", err)
	}
	if version < oldestSchema {
		return there, 0, fmt.Errorf("database %q has version %d of the schema, this needs %d: run `outbox migrate up`", there.Database, version, oldestSchema)
	}
	return there, version, nil
}

// database returns the name of the database. By default it is the user's.
func (addr *address) database() string {
	return cmp.Or(addr.config.ConnConfig.Database, addr.config.ConnConfig.User)
}

// server returns the host and port.
func (addr *address) server() string {
	return errtext.Server(&addr.config.ConnConfig.Config)
}

// explained is an error with a new text, which says what to do.
type explained struct {
	text string
	err  error
}

func (e *explained) Error() string { return e.text }
func (e *explained) Unwrap() error { return e.err }

func explain(err error, format string, args ...any) error {
	return &explained{fmt.Sprintf(format, args...), err}
}

const pooled = `{server} seems to be a transaction pooler, which loses prepared statements ({message}, SQLSTATE {code}): ` +
	`give the direct address in {source}, or add ` + errtext.WithoutStatements + ` to it`

// Advice on errors of the server by SQLSTATE, while connecting and afterwards.
// https://www.postgresql.org/docs/current/errcodes-appendix.html
var (
	connectAdvice = map[string]string{
		"28P01": `wrong password for user "{user}" at {server}: correct it in {source}, PGPASSWORD or ~/.pgpass`,
		"28000": `{server} does not let user "{user}" in ({message}): correct the user in {source}, or the server's pg_hba.conf`,
		"3D000": `database "{database}" does not exist at {server}: create it (createdb), or correct {source}`,
		"42704": `{server} does not know an option ({message}): correct it in {source}, or leave it out`,
		"42501": `user "{user}" may not connect to database "{database}" at {server}: GRANT CONNECT ON DATABASE "{database}" TO "{user}"`,
		"53300": `{server} has no connection left ({message}): ` + incident.NoConnectionAdvice,
		"57P03": `{server} does not take connections now ({message}): try again`,
	}
	queryAdvice = map[string]string{
		"25006": `{server} is a standby or read-only: connect to the primary (with several hosts in {source}, add target_session_attrs=read-write)`,
		"55P03": `another session has locked events.outbox, or one of its events: "Locked table" in docs/operations.md finds it`,
		"42P05": pooled,
		"26000": pooled,
	}
)

// explain says what to do about an error of the database, unless the error already does.
func (addr *address) explain(err error) error {
	if _, done := errors.AsType[*explained](err); done || err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	config := &addr.config.ConnConfig.Config
	connect, connecting := errors.AsType[*pgconn.ConnectError](err)
	causes := ""
	advice := queryAdvice
	if connecting {
		config = connect.Config
		causes = errtext.Causes(connect)
		advice = connectAdvice
	}
	pg, answered := errors.AsType[*pgconn.PgError](err)
	if !answered {
		pg = &pgconn.PgError{}
	}
	text := advice[pg.Code]
	switch {
	case text != "":
	case errors.Is(err, errNoAnswer):
		text = fmt.Sprintf("{server}: %s within %s; %s, or raise --connect-timeout", errNoAnswer, addr.sessionTimeout, incident.FullPoolerAdvice)
	case errors.Is(err, pgsession.ErrNoSession):
		text = "{server}: " + pgsession.ErrNoSession.Error()
	case connecting && answered:
		text = `{server} refuses the connection: {message} (SQLSTATE {code}); check {source}`
	case errors.Is(err, pgconn.ErrReadOnlyConnection), errors.Is(err, pgconn.ErrStandbyConnection):
		text = `no primary among {server}, only standbys: check target_session_attrs and the hosts in {source}`
	case connecting:
		text = `cannot reach PostgreSQL at {server} ({causes}): is it running, and is the address in {source} right?`
	case errors.Is(err, context.DeadlineExceeded):
		text = `{server} did not answer within {patience}: does something hold a lock on events.outbox? Else check {source}, or raise --connect-timeout`
	default:
		return err
	}
	return explain(err, "%s", strings.NewReplacer("{server}", errtext.Server(config), "{user}", config.User,
		"{database}", cmp.Or(config.Database, config.User), "{source}", addr.source, "{patience}", addr.config.ConnConfig.ConnectTimeout.String(),
		"{message}", pg.Message, "{code}", pg.Code, "{causes}", causes).Replace(text))
}

// explainPrivilege says what to do about a missing privilege, unless the error already does.
func explainPrivilege(err error, user string) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	if !ok || pg.Code != "42501" || connecting || errors.Is(err, outbox.ErrPrivileges) { // insufficient_privilege
		return err
	}
	return explain(err, `user %q lacks a privilege (%s): see docs/roles.md for what each role needs`, user, pg.Message)
}
