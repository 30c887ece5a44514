package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox/outbox"
)

// owner keeps alerts and dashboards working that were written before replicas shared the work.
// Those alerts expect a sum of 1, so only the keeper counts.
var owner = of(prometheus.GaugeValue, "owner", "1 on exactly one of the workers that fetch events. Deprecated: use outbox_partitions.",
	func(h outbox.Health) float64 { return is(h.Keeper) })
