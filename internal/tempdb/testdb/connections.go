package testdb

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// The defaults suit a service's tests, which `go test` runs on all cores. Change them only before
// the first test runs.
var (
	// MaxConnections is the limit of the temporary server of [Shared].
	MaxConnections = 1000
	// PoolSize is the limit of [DB.Pool]. pgx would use the number of cores.
	PoolSize int32 = 16
)

const fewerTestsAdvice = "; run fewer tests at once, as with `go test -p 1 -parallel 4`, or raise max_connections"

// Explain adds advice to err if the server has run out of connections.
func Explain(err error) error {
	if errtext.SQLState(err) != errtext.TooManyConnections || strings.Contains(err.Error(), fewerTestsAdvice) {
		return err
	}
	return fmt.Errorf("%w%s", err, fewerTestsAdvice)
}

// openPool returns a pool whose errors have the advice of [Explain], because the test's own code
// and its handlers report them.
func openPool(ctx context.Context, url string) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.MaxConns = PoolSize
	keepsOpen := config.ConnConfig.OnPgError
	config.ConnConfig.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if err.Code == errtext.TooManyConnections {
			err.Message += fewerTestsAdvice
		}
		return keepsOpen(conn, err)
	}
	return pgxpool.NewWithConfig(ctx, config)
}
