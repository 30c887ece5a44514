// Package subscriber implements `outbox pause`, `outbox resume`, `outbox subscriber` and `outbox
// group`.
//
// A subscriber is a named handler or sink with its own progress through the outbox. A group is one
// worker program with all its replicas and subscribers.
package subscriber
