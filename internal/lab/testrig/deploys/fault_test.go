package deploys

// fault is a way in which a history can fail. Shrinking preserves it.
type fault string

func (f fault) Error() string { return string(f) }

const (
	errTwice    fault = "booked twice"
	errNotOwed  fault = "booked, but not owed"
	errUnfenced fault = "booked after the subscriptions had changed"
	errRevived  fault = "a dead letter was booked without a retry"
	errPaused   fault = "booked during a pause"
	errOrder    fault = "booked out of order"
	errLost     fault = "not delivered"
	errArchived fault = "archived too early"
	errShow     fault = "inspect.Show is wrong"
	errStatus   fault = "status.Look is wrong"
	errTable    fault = "events.outbox is wrong"
	errAudit    fault = "missing from the audit"
	errWorker   fault = "a worker does not work"
	errRefused  fault = "an operator's action failed"

	errWithdrawn fault = "a withdrawn delivery has come back"
	errEscaped   fault = "a withdrawal has missed a delivery"
	errTaken     fault = "an action has stopped the wrong delivery"
	errLeftover  fault = "an ended replay has left a dead letter"
	errParts     fault = "inspect.FindStopped is wrong"
	errFollow    fault = "inspect.Follow is wrong"
)
