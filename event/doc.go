// Package event defines the data types of the outbox: the [Event] that a handler receives, the
// [Envelope] that is stored in events.outbox.payload, and the context values that link one event to
// the next.
//
// Every event belongs to an aggregate, the entity that it is about, such as one order. A received
// event came from another service, as a CloudEvent, through package inbox.
//
// [Event], [Metadata], [Attributes] and [RefusedType] are for services, which find the three types
// in package outbox too. The other exported names connect the parts of Outbox, and can change in
// any release.
//
// The package imports no other package of this module, so handlers can be tested without a worker
// or a database.
package event
