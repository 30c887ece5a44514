// Package queue holds a subscriber's events in memory from the fetch until their outcomes are
// committed, and decides which event a handler gets next. It does no I/O and starts no goroutines.
//
// The package uses these terms:
//
//   - An aggregate is the entity that an event is about. Its events are handled in id order.
//   - A lane is the FIFO queue of one aggregate. Its first event is the head.
//   - A slot is the right to run one handler call. [Limits.Concurrency] is the number of slots.
//   - An event is settled when its outcome is committed. The settler (package settle) does that.
//   - An event is in flight from the time it is queued until it is settled.
//   - A lane defers an event by leaving it in the database, and reloads it from there later.
//   - An event is blocked while an earlier event of its aggregate awaits a retry or a replay
//     (head-of-line blocking).
//   - An event is owed if it has a row in events.outbox_owed: a retry, dead letter or replay of one
//     subscriber.
package queue
