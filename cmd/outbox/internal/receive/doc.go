// Package receive implements `outbox receive`, which stores the events of other services in this
// outbox. They arrive over HTTP or from a broker.
package receive
