package fetch

import (
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/poller/internal/queue"
)

// knownIDs returns the parameter known_ids, which poller_fetch.sql explains.
func knownIDs(known queue.Known) string {
	var spans []idrange.Span
	ids := known.InFlight
	first := 0
	for i, id := range ids {
		if i+1 == len(ids) || ids[i+1] != id+1 {
			spans = append(spans, idrange.Span{First: ids[first], Last: id})
			first = i + 1
		}
	}
	return idrange.Multirange(spans)
}

// knownLanes returns the parameter known_lanes.
func knownLanes(known queue.Known) (pairs []string) {
	for _, d := range known.Deferred {
		pairs = append(pairs, d.Key.ID.String()+d.Key.Type, idrange.Span{First: d.First, Last: d.Last}.Range())
	}
	return pairs
}
