package peers

import (
	"testing"
	"time"
)

const (
	// idleAfter is the time allowed for a consumer to become idle. idleFor is the time measured.
	idleAfter = 2 * time.Second
	idleFor   = 5 * time.Second
)

// BenchmarkIdle measures what a consumer costs while nothing happens: see the package's
// documentation.
func BenchmarkIdle(b *testing.B) { takeTurns(b, candidates(), measureIdle) }

func measureIdle(b *testing.B, c candidate) {
	bed := newBed(b, c)
	stop := bed.consume(b, func(int) {})
	time.Sleep(idleAfter)
	transactions, log := bed.activity(b)
	time.Sleep(idleFor)
	transactionsAfter, logAfter := bed.activity(b)
	stop()
	b.ReportMetric((transactionsAfter-transactions)/idleFor.Seconds(), "transactions/s")
	b.ReportMetric((logAfter-log)/idleFor.Seconds(), "WAL-B/s")
}

// activity returns the database's transaction count and the server's WAL position in bytes. The
// statistics of a busy session can be a second old.
func (d *bed) activity(b *testing.B) (transactions, log float64) {
	b.Helper()
	err := d.pool.QueryRow(b.Context(), `
		SELECT (xact_commit + xact_rollback)::float8, (pg_current_wal_lsn() - '0/0')::float8
		FROM pg_stat_database WHERE datname = current_database()`).Scan(&transactions, &log)
	if err != nil {
		b.Fatal(err)
	}
	return transactions, log
}
