package peers

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/measure/stats"
)

const (
	// publishers is the number of sessions that publish concurrently.
	publishers = 16
	// catchUp is how long a consumer has for the last events, after the publishers have stopped.
	catchUp = 300 * time.Millisecond
)

// BenchmarkPublishers measures what publishing costs while a consumer is at work: see the package's
// documentation.
func BenchmarkPublishers(b *testing.B) {
	takeTurns(b, append([]candidate{plainTable}, candidates()...), measurePublishers)
}

// BenchmarkBatched is BenchmarkPublishers with each event and its COMMIT in one round trip.
func BenchmarkBatched(b *testing.B) { takeTurns(b, batched, measurePublishers) }

func measurePublishers(b *testing.B, c candidate) { publishFlatOut(b, c, *length).report(b) }

func publishFlatOut(tb testing.TB, c candidate, length time.Duration) figures {
	tb.Helper()
	l := newLoad(tb, c, publishers)
	events, f := l.run(tb, length, func(time.Time, int, int) time.Time { return time.Now() })
	fromCommit := &stats.Durations{}
	arrived := l.await(tb, events, catchUp)
	for _, e := range arrived {
		fromCommit.Add(l.handled[delivery{c.groups[0], e.event}].Sub(e.committed))
	}
	f["handled-%"] = 100 * float64(len(arrived)) / float64(len(events))
	f.addPercentiles("deliver-", fromCommit)
	return f
}
