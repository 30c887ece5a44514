// Package nats provides a sink and a source for NATS JetStream. Pass [Scheme] to [sink.Parse] or
// [sink.ParseSource].
//
// Begin with [the guide to brokers], which has the set-up and the minimum privileges. The details
// below also apply to the commands "outbox run" and "outbox receive".
//
// # Duplicates
//
// A NATS stream drops a message if it has seen the same Nats-Msg-Id within its duplicate window.
// The sink sets this header, so the stream drops an event that a worker repeats soon after a crash.
// The sink then logs duplicate_dropped, at most once a minute per stream. The server does not
// report duplicates within a batch.
//
// The stream that ?create=true creates has a duplicate window of 10 minutes, or the server's
// default if the server does not allow 10 minutes.
//
// The stream does not drop a replay, a resend, or the same event from another group or sink,
// because these get another Nats-Msg-Id. The sinks of a process cache for 10 s which streams store
// their subjects, so stop the workers while you move one sink's subject into another sink's stream.
//
// # Failures
//
// Only the events of one destination wait if a stream is missing or full, or if a subject is
// forbidden. When the server responds with "too many requests", the sink slows down. The error "no
// room for messages" means that the server's disk or memory is full.
//
// An event becomes a dead letter if it exceeds the server's or the stream's size limit, or if its
// headers exceed 64 KiB.
//
// # Dry run
//
// A dry run fails if JetStream is disabled; the stream is missing, is sealed or has no_ack set; the
// subject has an empty part, as in a..b; or the user may not receive replies. It does not check the
// permissions to send messages and to create the stream.
//
// # Receiving
//
// In the inbox's subject, a part that contains a placeholder becomes * as a whole, so
// app.{aggregate_type}-events reads everything in app.*.
//
// The inbox can also read work-queue streams. It percent-decodes the attributes of messages from
// producers other than Outbox. Before NATS 2.11, all inbox processes read the same events, so one
// process is enough. The inbox logs entries_missed if the stream's limits have removed unread
// messages. It can detect that only in a stream with limits retention and a single subject pattern,
// all of which it reads.
//
// # Further privileges
//
// With ?create=true, the sender must be allowed to publish to $JS.API.STREAM.NAMES and
// $JS.API.STREAM.CREATE.OUTBOX.
//
// Optionally, allow the sender $JS.API.STREAM.NAMES and $JS.API.STREAM.INFO.OUTBOX. They enable
// faster batches, and a dry run that checks the stream.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
package nats
