// Package inspect reads events for operators, and changes nothing. Package states derives the
// events' states, and this package adds their attempts, withdrawals and history.
//
// Choose the function by what you have and what you need:
//
//   - [Scan] takes a [Filter] and conditions on payloads, and fills one page of events in bounded
//     steps. [List] runs only the first step, and [Count] only counts.
//   - [Read] takes event ids, and returns those events.
//   - [Show] takes one event id, and returns all details: the payload, the failed attempts, and
//     each subscriber's outcome. [LookAround] adds the related events.
//   - [Locate] takes an identifier of unknown kind, and returns the event or aggregate it names.
//   - [Find] takes a Filter, and returns all matching deliveries, as input for an action.
//   - [Choose] is like Find, but takes event ids. It fails if an event is in an unexpected state.
//   - [Follow] takes the id of an [Action], and reports what has happened to its deliveries.
//
// Events that are scheduled for later are not in the outbox yet. Read them with [ListScheduled],
// [PageScheduled] and [ShowScheduled].
package inspect
