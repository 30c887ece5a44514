// Package settle commits the outcomes of handler calls to the database. The [Settler] batches the
// outcomes, the [Store] writes each batch, and the [Stamper] sets published_at afterwards.
//
// The package uses these terms:
//
//   - An event is settled for a subscriber when that subscriber's outcome is committed.
//   - A mark is a subscriber's bit for an event in events.outbox_mark. Every outcome sets it.
//   - A block is a range of 1,024 ids. One row holds a subscriber's bits for one block.
//   - An owed row, in events.outbox_owed, is a retry, dead letter or replay of one subscriber.
//   - To stamp an event is to set its published_at, once all of its subscribers have marked it.
//   - A lone subscriber is the only subscriber of the unnamed group. It needs no bits, and writes
//     its outcomes directly to the columns of events.outbox.
package settle
