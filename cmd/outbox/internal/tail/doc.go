// Package tail implements `outbox tail`, which prints events and their outcomes as they happen. It
// only polls the database, so it needs no worker and takes no event from one.
//
// Each round finds new ids (poll.go, gaps.go), compares the state of recent events with what was
// last printed (tracker.go), reads the payloads (payloads.go), and prints a line for each change
// (format.go).
package tail
