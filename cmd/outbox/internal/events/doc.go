// Package events implements `outbox events` and `outbox dead`, with the subcommands that only read:
// list and show. It also has the filter flags that other commands share. Package change has the
// subcommands that change events.
//
// An aggregate is the entity that an event is about. Its events are delivered in order, so a
// retrying event blocks the later ones. A dead letter is an event that has failed permanently. It
// blocks nothing.
package events
