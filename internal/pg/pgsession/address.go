package pgsession

import (
	"cmp"
	"context"
	"errors"
	"net"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgaddress"
)

var errMalformedAddress = errors.New("not a database address, which is postgres://user:password@host:5432/database, " +
	"with special characters percent-encoded, or host=… port=… user=… password=… dbname=…")

// ParseAddress parses a connection URL or a keyword/value connection string. It also accepts the
// quotes of an env file, and the URL dialects of other frameworks. Errors never quote a value from
// address. Each new connection gets the required settings and rereads the password file.
func ParseAddress(address string) (*pgxpool.Config, error) {
	bare, err := pgaddress.Translate(values.Bare(address))
	if err != nil {
		return nil, err
	}
	if bare == "" && address != "" { // pgx would connect to the default server
		return nil, errMalformedAddress
	}
	if err := checkFileSizes(bare); err != nil {
		return nil, err
	}

	config, err := pgxpool.ParseConfig(bare)
	if err != nil {
		return nil, &addressError{err, describeMisencodedFiles(bare, "servicefile", "sslrootcert", "sslcert", "sslkey")}
	}
	if hasMisplacedSecret(&config.ConnConfig.Config) {
		return nil, errMalformedAddress
	}
	if err := pgaddress.Apply(&config.ConnConfig.Config); err != nil {
		return nil, err
	}

	config.ConnConfig.Password, err = passwordOf(bare, &config.ConnConfig.Config)
	if err != nil {
		return nil, err
	}
	rereadPassword(config.ConnConfig)
	installSettings(config.ConnConfig, nil)
	return config, nil
}

// addressError wraps a parse error from pgx, and hides the parts of the connection string that the
// error quotes.
type addressError struct {
	err   error
	files string // the result of describeMisencodedFiles
}

func (e *addressError) Unwrap() error { return e.err }

func (e *addressError) Error() string {
	_, problem, found := strings.Cut(strings.ReplaceAll(e.err.Error(), "\n", " "), "`: ")
	if !found || strings.ContainsAny(problem, "`=@") || strings.HasPrefix(problem, "failed to parse as") {
		return errMalformedAddress.Error()
	}
	switch { // pgx has no error types for these cases.
	case strings.Contains(problem, `"sslkey" are required`):
		problem += ": if sslcert is the server's certificate, as in Prisma, call it sslrootcert"
	case e.files != "":
		problem += e.files
	case strings.Contains(problem, "unable to add CA"), strings.Contains(problem, "decode sslkey"), strings.Contains(problem, "any PEM data"):
		problem += ": the file must be PEM, saved as UTF-8 without a byte order mark"
	}
	return problem
}

var (
	settingName = regexp.MustCompile(`^[\pL_][\pL\pN_.$-]*$`)
	// embeddedSecret matches a URL or password inside another value, as in "host=db;password=…".
	embeddedSecret = regexp.MustCompile(`(?i)://|(password|pwd)\s*=`)
)

// hasMisplacedSecret reports whether pgx may have parsed a password as part of another field. pgx
// would send that field to a DNS server or to the default database server, and errors would reveal
// it.
func hasMisplacedSecret(c *pgconn.Config) bool {
	for name, value := range c.RuntimeParams {
		if !settingName.MatchString(name) || embeddedSecret.MatchString(name+"="+value) && !strings.Contains(name, ".") {
			return true
		}
	}
	server := errtext.Server(c)
	return strings.Contains(server, "@") && !strings.HasPrefix(server, "/") ||
		embeddedSecret.MatchString(server+" "+c.User+" "+c.Database)
}

// CurrentPassword returns the password of a configuration from [ParseAddress], as the password file
// and the service file give it now.
func CurrentPassword(cfg *pgx.ConnConfig) string {
	reparsed, err := pgconn.ParseConfig(cfg.ConnString())
	if err != nil {
		return cfg.Password
	}
	password, err := passwordOf(cfg.ConnString(), reparsed)
	if err != nil {
		return cfg.Password
	}
	return cmp.Or(password, cfg.Password)
}

// rereadPassword makes each new connection reread the password file and the service file. On its
// own, pgx reads them only when it parses the connection string.
func rereadPassword(cfg *pgx.ConnConfig) {
	parsed := cfg.Copy()
	cfg.AfterNetConnect = func(_ context.Context, connConfig *pgconn.Config, conn net.Conn) (net.Conn, error) {
		if connConfig.Password == parsed.Password {
			// This write is safe, because pgx.ConnectConfig copies the config for each connection.
			connConfig.Password = CurrentPassword(parsed)
		}
		return conn, nil
	}
}
