package bench

import (
	"testing"

	"github.com/outbox/outbox/internal/measure"
)

func BenchmarkScheduled(b *testing.B) { runEach(b, measure.Scheduled(eventsOr(b, 1_000_000))...) }
