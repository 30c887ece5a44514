package fetch

import (
	"fmt"
	"math"
	"strings"

	"github.com/outbox/outbox/poller/internal/queue"
)

// knownIDs returns the parameter known_ids, which poller_fetch.sql explains.
func knownIDs(known queue.Known) string {
	var ranges []string
	ids := known.InFlight
	first := 0
	for i, id := range ids {
		if i+1 == len(ids) || ids[i+1] != id+1 {
			ranges = append(ranges, idRange(ids[first], id))
			first = i + 1
		}
	}
	return "{" + strings.Join(ranges, ",") + "}"
}

// knownLanes returns the parameter known_lanes.
func knownLanes(known queue.Known) (pairs []string) {
	for _, d := range known.Deferred {
		pairs = append(pairs, d.Key.ID.String()+d.Key.Type, idRange(d.First, d.Last))
	}
	return pairs
}

// idRange formats an int8range. The largest id would overflow as an inclusive bound.
func idRange(first, last int64) string {
	if last == math.MaxInt64 {
		return fmt.Sprintf("[%d,)", first)
	}
	return fmt.Sprintf("[%d,%d]", first, last)
}
