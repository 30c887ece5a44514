// Package cursor tracks which event ids a subscriber has yet to read. It has no clock and does no
// I/O.
//
// A single "last id" is not enough, because transactions allocate ids in one order and commit in
// another. The package uses these terms:
//
//   - The position is the highest id scanned so far.
//   - A gap is a range of ids below the position that no fetch has returned.
//   - A late commit is an event that appears in a gap.
//   - The watermark is the id at or below which no late commit can appear.
//   - A holder is an open transaction that has allocated an id, and so holds the sequence's lock.
//   - A detached transaction is a long-running holder that the watermark no longer waits for.
//   - An id is unmarked until the subscriber's bit for it is set in events.outbox_mark.
package cursor
