package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// explainedError replaces the text of an error with advice.
type explainedError struct {
	text string
	err  error
}

func (e *explainedError) Error() string { return e.text }

func (e *explainedError) Unwrap() error { return e.err }

// Explainf wraps err and replaces its text. [Target.Explain] leaves the result unchanged.
func Explainf(err error, format string, args ...any) error {
	return &explainedError{fmt.Sprintf(format, args...), err}
}

const poolerAdvice = `{server} seems to be a transaction pooler, which loses prepared statements ({message}, SQLSTATE {code}): ` +
	`give the direct address in {source}, or add ` + errtext.WithoutStatements + ` to it`

// These templates give advice by SQLSTATE, for errors while connecting and errors of queries.
// [Target.Explain] fills in the placeholders.
var (
	connectAdvice = map[string]string{
		errtext.InvalidPassword:       `wrong password for user "{user}" at {server}: correct it in {source}, PGPASSWORD or ~/.pgpass`,
		errtext.InvalidAuthorization:  `{server} rejects user "{user}" ({message}): correct the user in {source}, or the server's pg_hba.conf`,
		errtext.InvalidCatalogName:    `database "{database}" does not exist at {server}: create it (createdb), or correct {source}`,
		errtext.UndefinedObject:       `{server} does not know an option ({message}): correct it in {source}, or leave it out`,
		errtext.InsufficientPrivilege: `user "{user}" may not connect to database "{database}" at {server}: GRANT CONNECT ON DATABASE "{database}" TO "{user}"`,
		errtext.TooManyConnections:    `{server} has no connection left ({message}): ` + incident.NoConnectionAdvice,
		errtext.CannotConnectNow:      `{server} is not accepting connections ({message}): try again`,
	}
	queryAdvice = map[string]string{
		errtext.ReadOnlyTransaction:        `{server} is a standby or read-only: connect to the primary (with several hosts in {source}, add target_session_attrs=read-write)`,
		errtext.LockNotAvailable:           "another session has locked events.outbox, or one of its events: see " + manual.URL + "recovery.md#locked-table to find it",
		errtext.DuplicatePreparedStatement: poolerAdvice,
		errtext.InvalidStatementName:       poolerAdvice,
	}
)

// Explain replaces a known database error with advice on how to fix it. Other errors, nil, and
// errors that already have advice are returned unchanged.
func (target *Target) Explain(err error) error {
	if _, done := errors.AsType[*explainedError](err); done || err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	config := &target.Config.ConnConfig.Config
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
	case errors.Is(err, ErrSessionTimeout):
		text = fmt.Sprintf("{server}: %s within %s; %s, or raise --connect-timeout",
			ErrSessionTimeout, target.SessionTimeout, incident.FullPoolerAdvice)
	case errors.Is(err, pgsession.ErrNoSession):
		text = "{server}: " + pgsession.ErrNoSession.Error()
	case connecting && answered:
		text = `{server} refuses the connection: {message} (SQLSTATE {code}); check {source}`
	case errors.Is(err, pgconn.ErrReadOnlyConnection), errors.Is(err, pgconn.ErrStandbyConnection):
		text = `no primary among {server}, only standbys: check target_session_attrs and the hosts in {source}`
	case connecting:
		text = `cannot reach PostgreSQL at {server} ({causes}): is it running, and is the address in {source} right?`
	case errors.Is(err, context.DeadlineExceeded):
		text = `{server} did not answer within {timeout}: does something hold a lock on events.outbox? Otherwise check {source}, or raise --connect-timeout`
	default:
		return err
	}

	placeholders := strings.NewReplacer(
		"{server}", errtext.Server(config),
		"{user}", config.User,
		"{database}", cmp.Or(config.Database, config.User),
		"{source}", target.Source,
		"{timeout}", target.Config.ConnConfig.ConnectTimeout.String(),
		"{message}", pg.Message,
		"{code}", pg.Code,
		"{causes}", causes,
	)
	return Explainf(err, "%s", placeholders.Replace(text))
}

// ExplainPrivilege adds advice to an insufficient_privilege error, unless it already has some.
// Other errors are returned unchanged.
func ExplainPrivilege(err error, user string) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	if !ok || pg.Code != errtext.InsufficientPrivilege || connecting || errors.Is(err, outbox.ErrPrivileges) {
		return err
	}
	return Explainf(err, `user %q is missing a privilege (%s): %s`, user, pg.Message, words.GrantsAdvice)
}
