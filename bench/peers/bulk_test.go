package peers

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// bulkEvents is the number of events that one transaction publishes in BenchmarkBulk.
const bulkEvents = 50_000

// BenchmarkBulk measures how long an event waits that is committed just after a bulk publish.
func BenchmarkBulk(b *testing.B) {
	takeTurns(b, []candidate{namedGroup.in("typed", scene{work: typed})}, measureBulk)
}

func measureBulk(b *testing.B, c candidate) {
	// The probe's aggregate has no event in the bulk, so ordering does not delay the probe.
	const probe = 0
	var bulk []int
	for n := 1; len(bulk) < bulkEvents; n++ {
		if aggregateID(n) != aggregateID(probe) {
			bulk = append(bulk, n)
		}
	}

	db := newBenchDB(b, c)
	arrivals := make(chan arrival, 1)
	db.consume(b, func(n int) {
		if n == probe {
			arrivals <- arrival{n, time.Now()}
		}
	})
	publisher := db.connect(b)
	err := pgx.BeginFunc(b.Context(), publisher, func(tx pgx.Tx) error {
		return db.publishMany(b.Context(), tx, bulk)
	})
	if err != nil {
		b.Fatal(err)
	}
	err = db.commit(b.Context(), publisher, probe)
	if err != nil {
		b.Fatal(err)
	}
	committed := time.Now()
	delay := await(b, arrivals, probe).Sub(committed)
	figures{"delay-us": float64(delay.Microseconds())}.report(b)
}
