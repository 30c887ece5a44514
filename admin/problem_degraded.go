package admin

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// reportDegraded adds to the summary why the workers are degraded, if the database shows a cause.
// It does not change the verdict, because every event is still delivered and the cause can be
// deliberate.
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

// degradedReason describes the schema version or notification setting that degrades the active
// workers. It returns "" if there is none.
func (o *Overview) degradedReason() string {
	// A worker behind a transaction pooler always polls, so it does not need notifications.
	listens := slices.ContainsFunc(o.Workers.Owners, func(w Owner) bool { return !pgnames.Pooled(w.Application) })
	switch {
	case len(o.Workers.Owners) == 0:
		return ""
	case o.SchemaVersion > o.SchemaNeeded:
		return fmt.Sprintf("The schema has version %d, and this build knows %d: use a newer outbox.",
			o.SchemaVersion, o.SchemaNeeded)
	case o.Notify == "missing":
		return "The trigger that notifies workers is missing, so they poll. `outbox migrate up` repairs it."
	case o.Notify == "off" && listens:
		return "Publishers do not notify, so workers poll. " +
			"Unless you use two-phase commit, run `outbox migrate notify gated`."
	}
	return ""
}
