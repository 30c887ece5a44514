package metrics

import (
	"github.com/outbox/outbox"
)

// ownerMetric supports alerts and dashboards that assume a single active replica. They expect the
// sum over all replicas to be 1, so only the leader reports 1.
var ownerMetric = gaugeOf("owner",
	"1 on exactly one of the workers that fetch events. Deprecated: use outbox_partitions.",
	func(h outbox.Health) float64 { return boolToFloat(h.Keeper) })
