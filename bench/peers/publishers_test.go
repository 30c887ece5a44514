package peers

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// publishers is how many sessions publish, each one transaction after another.
	publishers = 16
	// publishersWarmUp passes under load before the measurement.
	publishersWarmUp = 500 * time.Millisecond
)

// BenchmarkPublishers measures what publishing costs while a consumer is at work: see the package's
// documentation.
func BenchmarkPublishers(b *testing.B) {
	takeTurns(b, slices.Concat(bareTables, candidates()), measurePublishers)
}

func measurePublishers(b *testing.B, c candidate) {
	bed := newBed(b, c)
	handled := bed.consumeApart(b, c)
	from := sync.OnceValue(func() time.Time { return time.Now().Add(publishersWarmUp) })
	var next atomic.Int64
	took := make([][]time.Duration, publishers)
	inTurns(b, bed, publishers, func(ctx context.Context, conn *pgx.Conn, session int) error {
		for {
			began := time.Now()
			if began.After(from().Add(*length)) {
				return nil
			}
			if err := bed.commit(ctx, conn, int(next.Add(1))); err != nil {
				return err
			}
			if began.After(from()) {
				took[session] = append(took[session], time.Since(began))
			}
		}
	})
	n, err := handled()
	if err != nil {
		b.Fatal(err)
	}
	l := newLatencies()
	for _, durations := range took {
		for _, d := range durations {
			l.add(b, d)
		}
	}
	b.ReportMetric(float64(l.h.TotalCount())/length.Seconds(), "commits/s")
	b.ReportMetric(100*float64(n)/float64(next.Load()), "handled-%")
	l.report(b, "commit-")
}
