// Package admin inspects and operates an outbox. It lists events, checks health, retries or
// discards failed deliveries, manages subscribers, and deletes old data. The outbox CLI and the web
// console are built on it, and a service can call it for its own tools.
//
// The package talks only to PostgreSQL, so it works from any process, with or without a running
// worker. Its functions take a [DB]: a pgx pool, connection or transaction. The database role needs
// the operator's privileges:
// https://github.com/outbox/outbox/blob/main/docs/roles.md#operator
//
// Most actions take two steps. First select deliveries, and then act on them:
//
//	parts, err := Find(ctx, pool, Filter{State: Dead, Subscriber: "mail"})
//	if err != nil {
//		return err
//	}
//	retried, err := Retry(ctx, pool, parts, Order{By: "ana@example.com"})
//
// # Terms
//
//   - An aggregate is the entity that an event is about, such as "order/17". Its events are
//     delivered in order, so a retrying event blocks the later ones.
//   - A subscriber is a named handler or sink. Each subscriber succeeds or fails on its own.
//   - A delivery is one event for one subscriber. A [states.Part] identifies a delivery, and a [states.Delivery]
//     describes one that has not succeeded yet.
//   - A dead letter is a delivery that has failed permanently. It blocks nothing, and stays until
//     an operator retries or discards it.
//   - A group is one worker program with its subscribers, which are named "group/name". A worker
//     without a group name belongs to the unnamed group.
//   - The replicas of a group share the aggregates, which are hashed into 64 partitions. An [Owner]
//     is a replica that delivers events. A standby waits to take over.
//
// # Read events
//
// Choose the function by what you have and what you need:
//
//   - [List] takes a [Filter], and returns one page of events. [Count] only counts them.
//   - [Search] is like List, but also tests payloads against a [search.Query]. It is slower, and works in
//     bounded steps.
//   - [Read] takes event ids, and returns those events.
//   - [Show] takes one event id, and returns all details: the payload, the failed attempts, and
//     each subscriber's [delivery.Outcome]. [LookAround] adds the related events.
//   - [Locate] takes an identifier of unknown kind, and returns the event or aggregate it names.
//   - [Find] takes a Filter, and returns all matching deliveries, as input for an action.
//   - [Choose] is like Find, but takes event ids. It fails if an event is in an unexpected [states.State].
//   - [Look] returns no events, but the health of the whole outbox.
//
// Events that are scheduled for later are not in the outbox yet. Read them with [ListScheduled],
// [PageScheduled] and [ShowScheduled]. Cancel them with [CancelScheduled] or
// [CancelScheduledEvent].
//
// # Check health
//
// [Look] returns an [Overview]: a [Verdict], the backlog, the status of each subscriber, and each
// [Problem] with its remedies. Counting stops at a limit, so a [states.Number] can be a lower
// bound.
//
// For narrower questions, [CountGroupBacklog] returns the figures for metrics, [FindWorkers] lists the
// connected workers, [FailuresByError] groups a subscriber's failures, and [Catalogue] lists the
// event types.
//
// # Retry and discard
//
//   - [Retry] makes dead letters and retrying deliveries due immediately.
//   - [Pass] turns retrying deliveries into dead letters, so that later events can pass them.
//   - [Discard] copies dead letters to a safe place, and deletes them.
//   - [Resend] delivers events again that were already handled. [FindHandled] selects them.
//
// Each of these takes an [Order], which names the operator in the audit record. Retry and Resend
// only queue deliveries for the workers. [Follow] reports their progress.
//
// # Subscribers and groups
//
// [Pause] and [Resume] stop and restart delivery to one subscriber, and [Replay] sends it past
// events. [SubscribedTypes] shows what is registered, and [UnseenTypes] finds
// subscriptions that may be misspelt.
//
// The database remembers subscribers and groups by name. To rename a subscriber, declare its old
// name with outbox.WithFormerName, which needs no call here. [Rename] repairs a rename that was
// deployed without that option. To rename a group, stop its workers and call [RenameGroup]. After
// you have removed a subscriber or a group from your code, call [Forget] or [ForgetGroup]. After
// rolling back a deploy that never took over, call [ForgetAwaited].
//
// # Retention
//
// [Archive] deletes published events after a retention period. A [CopyFunc] can save them first: to
// a table with [CopyTable], to a file with [archivefile.Open], or to any writer with [CopyLines].
// [Erase] deletes all data of one aggregate, including its copies in the database.
//
// # Source layout
//
// The prefix of a file's name says which job the file has:
//
//	event      the event types, filters, and the functions that read events
//	search     the search in payloads
//	status     the data of an Overview: backlog, workers, subscribers and rates
//	action     changing deliveries, subscribers and groups
//	scheduled  events that are scheduled for later
//	archive    deleting and copying old events
//	erase      erasing one aggregate
//
// The rules behind these files are in the packages under internal/:
//
//	states       deriving, matching and counting event states
//	problem      turning the data of an Overview into problems and remedies
//	delivery     inferring whether a subscriber received an event
//	search       testing payloads in bounded steps
//	erase        finding and deleting the data of one aggregate
//	archivefile  appending copies to a file, safely against crashes
//	transaction  snapshots, timeouts and commits
//	aggregate    resolving the names of aggregates
//	pgvalue      converting nullable SQL values
package admin
