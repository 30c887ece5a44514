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
// The guide says [which repeats the stream keeps].
//
// Stop the workers while you move one sink's subject into another sink's stream, because they cache
// for 10 s which streams store their subjects.
//
// # Failures
//
// Only the events of one destination wait if a stream is missing or full, or if a subject is
// forbidden. When the server responds with "too many requests", the sink slows down. The error "no
// room for messages" means that the server's disk or memory is full.
//
// The guide lists the [size limits] above which an event becomes a dead letter.
//
// # Dry run
//
// A dry run fails if JetStream is off, if the subject has an empty part, or if the user may not
// receive replies. It also fails if the stream is missing, is sealed or has no_ack. The guide lists
// [what a dry run does not check].
//
// # Receiving
//
// In the inbox's subject, a part that contains a placeholder becomes * as a whole, so
// app.{aggregate_type}-events reads everything in app.*.
//
// The inbox can also read work-queue streams. It percent-decodes the attributes of messages from
// producers other than Outbox. Before NATS 2.11, all inbox processes read the same events, so one
// process is enough. The inbox logs entries_missed if the stream's limits have removed unread
// messages. To detect that, it needs a stream with limits retention and a single subject pattern,
// all of which the inbox reads.
//
// # Further privileges
//
// The guide lists the [privileges] that ?create=true needs, and the optional ones.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
// [which repeats the stream keeps]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#nats
// [size limits]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#a-message-is-too-large
// [what a dry run does not check]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#dry-run
// [privileges]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#privileges
package nats
