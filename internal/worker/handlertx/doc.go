// Package handlertx runs the transactions of handlers that write to the outbox's own database.
//
// A call waits for a slot in its pool (admission.go, share.go), acquires a connection with its own
// context (connection.go), and writes a receipt before the service's function runs (receipt.go). If
// the transaction aborts through no fault of the event, the call repeats it (handler.go). Events
// that are ready can first try one transaction together (shared.go). The server ends a transaction
// that its call has given up (timeouts.go). Connections that are stricter than READ COMMITTED, or
// that may not write a receipt, are refused (check.go).
package handlertx
