// Package settle commits the outcomes of handler calls to the database. The [Settler] batches the
// outcomes, the [Store] writes each batch, and the [Stamper] sets published_at afterwards.
//
// The package uses these terms:
//
//   - An event is settled for a subscriber when that subscriber's outcome is committed.
//   - A subscriber has one bit for each event, in events.outbox_mark. Every outcome sets it.
//   - A block is a range of 1,024 ids. One row holds a subscriber's bits for one block.
//   - An owed row, in events.outbox_owed, is a retry, dead letter or replay of one subscriber.
//   - To stamp an event is to set its published_at, once all of its subscribers have marked it and
//     none has an owed row.
package settle
