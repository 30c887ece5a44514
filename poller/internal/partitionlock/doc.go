// Package partitionlock coordinates the workers of a group through PostgreSQL advisory locks.
//
// An [Elector] acquires the group's lock. A worker that holds it is an owner and may fetch events.
// A worker that waits for it is a standby. Identically configured workers can hold the lock
// together, and each then uses a [Replica] to lock its share of the partitions. One of them is the
// leader.
package partitionlock
