// Package redis provides a sink and a source for Redis Streams. Pass [Scheme] to [sink.Parse] or
// [sink.ParseSource].
//
// Begin with [the guide to brokers], which has the set-up and the minimum privileges. The details
// below also apply to the commands "outbox run" and "outbox receive".
//
// # Failures
//
// Only the events of one destination wait if a key is forbidden, or is not a stream. The errors OOM
// and MISCONF mean that the server's memory or disk is full.
//
// A sink reads maxmemory-policy and the number of replicas from each primary when it connects, and
// then every 5 s. All events wait while the address leads to a replica, or a primary has a policy
// other than noeviction, volatile-*, or allkeys-* without a memory limit. An inbox keeps reading.
//
// The guide lists the [size limits] above which an event becomes a dead letter.
//
// # Dry run
//
// A dry run fails if the server is a replica, is out of memory, can evict streams or has too few
// replicas. It also fails if a required command is forbidden, if ?stream= is empty, or if the
// stream's key is forbidden or is not a stream. Each primary must respond at its announced address.
// The guide lists [what a dry run does not check].
//
// # Receiving
//
// The inbox skips a stream for as long as its user may not read it, and logs stream_left_out. From
// Redis 7 on, it logs entries_missed if ?maxlen= has removed unread entries.
//
// # Clusters
//
// In a cluster, streams can be on any node, and their names cannot contain a hash tag. An inbox
// that reads several streams from a cluster polls every 50 ms.
//
// # Further privileges
//
// The guide lists the additional [privileges] that some set-ups need, and the optional ones.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
// [size limits]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#a-message-is-too-large
// [what a dry run does not check]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#dry-run
// [privileges]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#privileges
package redis
