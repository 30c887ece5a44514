// Package events implements `outbox events` and `outbox dead`. Each subcommand has a file of its
// name, and calls package admin for the SQL.
//
// The subcommands that change events share two files: selection.go finds the events, and change.go
// adds the flags and asks for confirmation.
//
// An aggregate is the entity that an event is about. Its events are delivered in order, so a
// retrying event blocks the later ones. A dead letter is an event that has failed permanently. It
// blocks nothing.
package events
