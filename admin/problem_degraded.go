package admin

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// reportDegraded says why workers report that they are degraded, as far as the database shows it. The
// verdict stays: every event is delivered, and the cause can be deliberate.
func (o *Overview) reportDegraded() {
	cause := o.degradedReason()
	switch {
	case cause == "":
	case o.Verdict == Well:
		o.Headline = "Delivering, but degraded"
		o.Summary = cause
	default:
		o.Summary += " " + cause
	}
}

func (o *Overview) degradedReason() string {
	listens := slices.ContainsFunc(o.Workers.Owners, func(w Owner) bool { return !pgnames.Pooled(w.Application) })
	switch {
	case len(o.Workers.Owners) == 0:
		return ""
	case o.SchemaVersion > o.SchemaNeeded:
		return fmt.Sprintf("The schema has version %d, and this build knows %d: use a newer outbox.", o.SchemaVersion, o.SchemaNeeded)
	case o.Notify == "missing":
		return "The trigger that notifies workers is missing, so they poll. `outbox migrate up` repairs it."
	case o.Notify == "off" && listens:
		return "Publishers do not notify, so workers poll. Unless you use two-phase commit, run `outbox migrate notify gated`."
	}
	return ""
}
