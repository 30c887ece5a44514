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
// An event above proto-max-bulk-len becomes a dead letter, if the sink's user may read that
// setting.
//
// # Dry run
//
// A dry run fails if a primary does not respond at its announced address; the server is a Redis
// replica or is out of memory; it has too few Redis replicas; a required command is forbidden;
// ?stream= is empty; or the stream's key is forbidden or is not a stream. It does not check the
// keys if the stream's name has a placeholder.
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
// Some set-ups need additional privileges:
//
//	a database other than 0                               +select
//	?replicas=                                            +wait; in a cluster also +watch +unwatch
//	a cluster                                             +cluster|slots +command
//	an inbox that takes over a group from other programs  +xautoclaim
//
// The following privileges are optional. Events are delivered without them.
//
//	+info, or else +config|get  the warning streams_evictable, when a sink or an inbox connects
//	+config|get                 a dead letter for an event above proto-max-bulk-len
//	+xinfo                      the warning entries_missed
//	+type                       a dry run that checks the type of the key
//	+client|setname             the name "outbox" in CLIENT LIST
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
package redis
