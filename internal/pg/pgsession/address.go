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

var errShape = errors.New("not a database address, which is postgres://user:password@host:5432/database, " +
	"with special characters percent-encoded, or host=… port=… user=… password=… dbname=…")

// ParseAddress reads the address of a database, also in the quotes of an env file or as a framework
// writes it. No error shows a value of the address. Connections get our settings, and read the
// password file anew.
func ParseAddress(address string) (*pgxpool.Config, error) {
	bare, err := pgaddress.Translate(values.Bare(address))
	if err != nil {
		return nil, err
	}
	if bare == "" && address != "" { // pgx would connect to the default server
		return nil, errShape
	}
	if err := checkFileSizes(bare); err != nil {
		return nil, err
	}
	config, err := pgxpool.ParseConfig(bare)
	if err != nil {
		return nil, &addressError{err, oddFiles(bare, "servicefile", "sslrootcert", "sslcert", "sslkey")}
	}
	if misread(&config.ConnConfig.Config) {
		return nil, errShape
	}
	if err := pgaddress.Apply(&config.ConnConfig.Config); err != nil {
		return nil, err
	}
	config.ConnConfig.Password = passwordOf(bare, &config.ConnConfig.Config)
	rereadPassword(config.ConnConfig)
	setUp(config.ConnConfig, nil)
	return config, nil
}

// addressError is an error of pgx without the parts of the address that it quotes.
type addressError struct {
	err   error
	files string // see oddFiles
}

func (e *addressError) Unwrap() error { return e.err }

func (e *addressError) Error() string {
	_, problem, found := strings.Cut(strings.ReplaceAll(e.err.Error(), "\n", " "), "`: ")
	if !found || strings.ContainsAny(problem, "`=@") || strings.HasPrefix(problem, "failed to parse as") {
		return errShape.Error()
	}
	switch { // pgx has no types for these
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
	// carried finds a URL or a password inside of another value, as in "host=db;password=…".
	carried = regexp.MustCompile(`(?i)://|(password|pwd)\s*=`)
)

// misread reports whether pgx has taken what may be a password for something else. pgx would send
// that to a name server or to the default server, and errors would show it.
func misread(c *pgconn.Config) bool {
	for name, value := range c.RuntimeParams {
		if !settingName.MatchString(name) || carried.MatchString(name+"="+value) && !strings.Contains(name, ".") {
			return true
		}
	}
	server := errtext.Server(c)
	return strings.Contains(server, "@") && !strings.HasPrefix(server, "/") ||
		carried.MatchString(server+" "+c.User+" "+c.Database)
}

// rereadPassword makes each connection look into the password file and the service file. pgx reads
// them only when it parses the address.
func rereadPassword(cfg *pgx.ConnConfig) {
	address := cfg.ConnString()
	first := cfg.Password
	cfg.AfterNetConnect = func(_ context.Context, own *pgconn.Config, conn net.Conn) (net.Conn, error) {
		if now, err := pgconn.ParseConfig(address); err == nil && own.Password == first {
			// pgx.ConnectConfig has made a copy for this connection.
			own.Password = cmp.Or(passwordOf(address, now), first)
		}
		return conn, nil
	}
}
