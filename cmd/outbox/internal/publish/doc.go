// Package publish implements `outbox publish`, which publishes one event from flags, or many from
// JSON lines on standard input.
package publish
