// Package admin operates an outbox from Go. It retries or discards failed deliveries, and deletes
// old or personal data. The outbox command and the web console offer all other operations.
//
// The package talks only to PostgreSQL, so it works from any process, with or without a running
// worker. Its functions take a [DB]: a pgx pool, connection or transaction. The database role needs
// the operator's privileges:
// https://github.com/outbox/outbox/blob/main/docs/roles.md#operator
//
// # Terms
//
//   - An aggregate is the entity that an event is about, such as "order/17". Its events are
//     delivered in order, so a retrying event blocks the later ones.
//   - A subscriber is a named handler or sink. Each subscriber succeeds or fails on its own.
//   - A delivery is one event for one subscriber. A [Part] identifies a delivery.
//   - A dead letter is a delivery that has failed permanently. It blocks nothing, and stays until
//     an operator retries or discards it.
//   - A group is one worker program with its subscribers, which are named "group/name". A worker
//     without a group name belongs to the unnamed group.
//
// # Retry and discard
//
// First select deliveries with [Find], or by event id with [Choose], and then act on them:
//
//	parts, err := admin.Find(ctx, pool, admin.Filter{State: admin.Dead, Subscriber: "shop/mail"})
//	if err != nil {
//		return err
//	}
//	retried, err := admin.Retry(ctx, pool, parts, admin.Order{By: "ana@example.com"})
//
// [Retry] makes dead letters and retrying deliveries due immediately. [Discard] copies dead letters
// to a safe place, and deletes them. Both take an [Order], which names the operator in the audit
// record.
//
// # Retention
//
// [Archive] deletes published events after a retention period. A [CopyFunc] can save them first: to
// a table with [CopyTable], or to a file with [OpenFile]. [Erase] deletes all data of one
// aggregate, including its copies in the database.
//
// # The backlog
//
// A [Backlog] counts the undelivered events of a group. The group's leader passes one to its
// observer periodically, and package metrics exports its figures.
package admin
