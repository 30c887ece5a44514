// Package roster keeps the groups and subscribers that are registered in the database in step with
// the program that runs. A worker registers its program each time it takes over, before it reads
// any event. A standby only records the types that it would add.
//
// Begin with the examples in testdata, which are the specification. [Program.plan] decides what a
// deploy means, and reassign.go who gets an event of a moved type. Both are pure. [takeover.step]
// applies a plan.
//
// The package uses these terms:
//
//   - A program is the configuration that the replicas of one group share. A version is a program
//     that takes over from another one. A rollback is a deploy like any other.
//   - A missing subscriber is registered, but its group has since started without it. It keeps its
//     events. A new subscriber is also missing until its takeover is complete.
//   - The events of a type wait for a subscriber if it has dropped the type, or if a standby has
//     asked for it. The subscriber gets them when it has the type. A period records such a wait.
//   - In a move, a taker continues with a type where the giver has stopped. A giver that has left
//     the program is retired, that is deleted, once it has neither types nor events.
//   - An owed row, in events.outbox_owed, is an event that one subscriber gets outside its normal
//     fetch: a retry, a dead letter, a replay, or an event that has waited or moved.
//   - A row failure is a retry or dead letter in the columns of events.outbox. It names no
//     subscriber. Only a row reader writes one: see db/schema/07_retry_columns.sql.
//   - A registration is the fencing token of a group's subscriptions. Outcomes and receipts count
//     only under the registration under which their events were fetched.
//
// # Rare cases
//
// docs/groups.md has the common ones. At a first start, and when a type is dropped:
//
//   - An event that became another subscriber's dead letter before the first start counts as
//     handled: the new subscriber gets it only if --since reaches back that far. The dead letters
//     of an adopted table are left out even then.
//   - At the time of the drop, the subscriber can have retries, replays or events that an earlier
//     deploy has queued. Those of the dropped type become its dead letters, so that they no longer
//     block their aggregates. They are delivered automatically if the type returns.
//
// When a type moves from the subscriber "books" to the subscriber "refunds":
//
//   - A pause stays with its subscriber. If "books" is paused, "refunds" still delivers, and after
//     a rollback a pause of "refunds" no longer holds the refunds.
//   - Attempts from before the move count towards MaxAttempts, but `outbox events show` and
//     `outbox dead list` count the attempts of each subscriber separately.
//   - If "refunds" has other types too, a rollback leaves it missing. With a wildcard, such as
//     Refund*, its lag also counts the events that have moved back.
//   - If "books" has dropped "*", and moves Refund* but drops RefundIssued, all new events of
//     Refund* wait for it: see [periods.Set]. A rollback skips those that "refunds" has handled.
package roster
