package peers

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// everydayRate is the events a second of a busy service. A worker falls asleep between them.
const everydayRate = 50

// The sizes of the backlogs, in events.
const (
	typedBacklog = 20_000
	txBacklog    = 3000
	txFarBacklog = 1000
)

// The candidates with the events and handlers of a real service.
var (
	typedNear = tunedIn("typed", scene{work: typed})
	typedFar  = tunedIn("typed-far", scene{work: typed, roundTrip: farTrip})
	txNear    = writersIn("tx", scene{work: transactional})
	txFar     = writersIn("tx-far", scene{work: transactional, roundTrip: farTrip})
)

// tunedIn returns a named group and the tuned peers, in the scene s.
func tunedIn(settings string, s scene) []candidate {
	return []candidate{namedGroup.in(settings, s), tunedRiver.in(settings, s), tunedWatermill.in(settings, s)}
}

// writersIn is tunedIn, and a named group that uses TypedTxBatch.
func writersIn(settings string, s scene) []candidate {
	return append(tunedIn(settings, s), sharingIn(settings, s))
}

// sharingIn returns a named group that uses TypedTxBatch, in the scene s.
func sharingIn(settings string, s scene) candidate {
	sharing := namedGroup.in(settings+"-shared", s)
	sharing.open = openOutboxSharing
	return sharing
}

func BenchmarkTyped(b *testing.B) {
	for _, rate := range []int{everydayRate, 1000} {
		b.Run(fmt.Sprint("rate=", rate), func(b *testing.B) { takeTurnsAt(b, rate, typedNear) })
	}
}

func BenchmarkTypedFar(b *testing.B) { takeTurnsAt(b, 1000, typedFar) }

func BenchmarkTypedDrain(b *testing.B) { takeTurnsDraining(b, typedBacklog, typedNear) }

func BenchmarkTx(b *testing.B) { takeTurnsWriting(b, txBacklog, txNear) }

func BenchmarkTxFar(b *testing.B) { takeTurnsWriting(b, txFarBacklog, txFar) }

// takeTurnsWriting measures the rate and then the latency of handlers that write.
func takeTurnsWriting(b *testing.B, backlog int, all []candidate) {
	takeTurns(b, all, func(b *testing.B, c candidate) {
		drain(b, c, backlog).report(b)
		newLoad(b, c, steadyPublishers).publishSteadily(b, everydayRate, *length).report(b)
	})
}

// TestRoundTrips checks the count with River, which needs BEGIN, the insert, its update and COMMIT.
// Its polls add to those.
func TestRoundTrips(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	f := drain(t, txNear[1], 100)
	if f["round-trips"] < 4 {
		t.Errorf("the figures are %v", f)
	}
}
