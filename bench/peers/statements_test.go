package peers

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// trackStatements prepares pg_stat_statements, and reports whether the server has loaded it. The
// extension then tracks only the sessions that ask for it, which are the consumers'.
func (d *database) trackStatements(tb testing.TB) (loaded bool) {
	tb.Helper()
	err := d.pool.QueryRow(tb.Context(), "SELECT EXISTS (SELECT FROM pg_settings WHERE name = 'pg_stat_statements.max')").Scan(&loaded)
	if err != nil {
		tb.Fatal(err)
	}
	if loaded {
		execAt(tb, d.url, "CREATE EXTENSION IF NOT EXISTS pg_stat_statements")
	}
	return loaded
}

func (l *load) resetStatements(tb testing.TB) {
	tb.Helper()
	_, err := l.pool.Exec(tb.Context(), "SELECT pg_stat_statements_reset(0, oid, 0) FROM pg_database WHERE datname = current_database()")
	if err != nil {
		tb.Fatal(err)
	}
}

// statementsByName groups statements by their sqlc name, or else by the start of their text.
const statementsByName = `
	SELECT coalesce(substring(query FROM '-- name: (\w+)'), left(regexp_replace(query, '\s+', ' ', 'g'), 70), ''),
		sum(calls), sum(total_exec_time), sum(shared_blks_hit + shared_blks_read)
	FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid
	WHERE datname = current_database() AND calls > 0 GROUP BY 1 ORDER BY 2 DESC`

// addStatements adds the consumers' statements since the reset, including BEGIN and COMMIT. With
// -v, it also prints them by name.
func (l *load) addStatements(tb testing.TB, f figures, reset time.Time, events int) {
	tb.Helper()
	seconds := time.Since(reset).Seconds()
	var table strings.Builder
	var name string
	var total, calls, milliseconds, buffers float64
	rows, _ := l.pool.Query(tb.Context(), statementsByName)
	_, err := pgx.ForEachRow(rows, []any{&name, &calls, &milliseconds, &buffers}, func() error {
		total += calls
		fmt.Fprintf(&table, "%8.0f %8.1f %8.2f %8.3f %12.0f  %s\n",
			calls, calls/seconds, milliseconds/seconds, milliseconds/calls, buffers/calls, name)
		return nil
	})
	if err != nil {
		tb.Fatal(err)
	}
	f["statements/s"] = total / seconds
	if events > 0 {
		f["statements/event"] = total / float64(events)
	}
	if testing.Verbose() {
		fmt.Fprintf(os.Stderr, "\n%s: %d events and %.0f statements in %.1f s\n", l.candidate, events, total, seconds)
		fmt.Fprintf(os.Stderr, "   calls  calls/s     ms/s  ms/call buffers/call\n%s", &table)
	}
}
