// Package poller is the engine of the outbox worker. It reads events from events.outbox, passes
// them to the subscribers' handlers, and writes the outcomes back.
//
// [Ordering] and its constants are for services, which also find them in package outbox. All other
// exported names only connect the parts of the worker, and can change in any release.
//
// # Overview
//
//	wake-up → fetch → queue → handlers → settle
//
// A [Poller] first acquires its group's advisory lock on a dedicated database session. It then runs
// the fetch loop, a single goroutine that executes all reads on that session. The loop queues
// events in memory, by subscriber and aggregate. Handler goroutines take events from the queues and
// pass each outcome to the settler, which writes outcomes in batches through the connection pool.
// Other goroutines reach the loop through its mailbox. No row lock or transaction on the events is
// held while a handler runs.
//
// To follow [the source], read Poller.run in poller.go, Poller.serve in term.go, and then
// fetchLoop.run in loop.go.
//
// # Terms
//
// Workers:
//
//   - A group is a set of workers, its replicas, that run the same subscribers. Workers that leave
//     [Config.Group] empty form the unnamed group.
//   - An owner is a worker whose session holds the group's lock, and a term is the time for which
//     it does. A standby is a worker that waits for the lock.
//   - A partition is one of 64 hash buckets of aggregates. With [Config.Share], several replicas
//     are owners at once and divide the partitions among themselves.
//   - The leader is the replica that operates the gate. Exported names call it the Keeper.
//   - The gate is an advisory lock that tells publishers whether to send NOTIFY. While it is
//     closed, publishers notify and the worker sleeps. While it is open, the worker polls.
//
// Reading:
//
//   - An aggregate is the entity that an event belongs to, and the unit of ordering.
//   - A reader is the fetch state of one subscriber. Its cursor is the highest id scanned so far.
//   - A gap is a range of ids below the cursor that no fetch has returned. A late commit is an
//     event that appears in a gap, because transactions can commit out of id order.
//   - The watermark is the id at or below which no late commit can appear.
//   - A lane is the in-memory FIFO queue of one aggregate, for one subscriber. A full or blocked
//     lane leaves events in the database and reloads them later.
//   - A checkpoint is the stored set of ids at which a subscriber may still have work.
//   - The sweep is a slow background scan for events that the cursors have missed.
//
// Writing:
//
//   - To settle an event is to commit its outcome. From fetch to settlement it is in flight.
//   - A subscriber's bit, in events.outbox_mark, is set once it has processed the event.
//   - To stamp an event is to set published_at, once all subscribers have finished with it.
//   - An owed row, in events.outbox_owed, is a retry, dead letter or replay of one subscriber.
//   - To redrive an event is to make it due again, as an operator does with a dead letter.
//
// # Files
//
// API and lifecycle:
//
//	poller.go      construction, wake-ups and shutdown
//	config.go      configuration, and the limits derived from it
//	stats.go       status snapshots
//	observe.go     hooks and counters for metrics
//	term.go        setting up a session, and restarting the loop after errors
//	memory.go      the events in flight, and their reset after a failover
//	yield.go       holding calls back that would only wait for the service's pool
//	drain.go       running until nothing is left to deliver
//
// The fetch loop and its tasks:
//
//	loop.go        the loop and its state
//	agenda.go      choosing the next task
//	mailbox.go     signals from other goroutines
//	statements.go  the loop's interface to the database
//	reader.go      per-subscriber state, lane reloads and retry scans
//	states.go      the periodic read of pauses, replay requests and the peers' activity
//	subscriber.go  receiver outages
//	fetch.go       fetching new events
//	late.go        queueing late commits
//	sequence.go    advancing the watermark
//	prepare.go     replays and backfills
//	overtake.go    retries and new events that must not wait for a replay
//	sweep.go       the sweep
//	rebalance.go   dividing partitions among replicas
//	relay.go       wake-ups from the leader to the other replicas
//
// Each stage of the pipeline is a package of its own. [The architecture] lists them and explains
// the design.
//
// [the source]: https://github.com/outbox/outbox/tree/main/poller
// [The architecture]: https://github.com/outbox/outbox/blob/main/ARCHITECTURE.md
package poller
