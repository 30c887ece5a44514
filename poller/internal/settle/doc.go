// Package settle commits the outcomes of handler calls to the database. The [Settler] batches the
// outcomes, the [Store] writes each batch, and the [Stamper] sets published_at afterwards.
//
// The package uses these terms:
//
//   - An event is settled for a subscriber when that subscriber's outcome is committed.
//   - A subscriber has one bit for each event, in events.outbox_mark. Every outcome sets it.
//   - A block is a range of 1,024 ids. One row holds a subscriber's bits for one block.
//   - An owed row, in events.outbox_owed, is a retry, dead letter or replay of one subscriber.
//   - To stamp an event is to set its published_at, once all of its subscribers have marked it.
//   - A lone subscriber is the only subscriber of the unnamed group. It needs no bits, and writes
//     its outcomes directly to the columns of events.outbox.
//
// # A lone subscriber
//
// Because a lone subscriber's progress is in the event's own row, these cases differ:
//
//   - If another session has locked an event's row, the worker cannot mark that event, and /readyz
//     reports the lock. If the worker stops in the meantime, that event is delivered again, after
//     the later events of its aggregate.
//   - If the audit or OnPublished keeps failing, the worker eventually stops delivering.
//   - If you pass an event whose handler hangs, and the call succeeds after all, the dead letter
//     becomes a published event, unless the call was a resend or replay.
//   - If you delete a lone subscriber's dead letter while a named group still needs the event, the
//     row stays. It stops being a dead letter, and its published_at is set.
package settle
