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
// The guide says [which repeats the stream keeps], and how to move a subject to another stream.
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
// The guide lists [what a dry run checks].
//
// # Receiving
//
// In the inbox's subject, a part that contains a placeholder becomes * as a whole, so
// app.{aggregate_type}-events reads everything in app.*.
//
// The inbox can also read work-queue streams. It percent-decodes the attributes of messages from
// producers other than Outbox. Before NATS 2.11, all inbox processes read the same events, so one
// process is enough. The inbox logs entries_missed if the stream's limits have removed unread
// messages. The guide says [which losses the inbox can detect].
//
// # Further privileges
//
// The guide lists the [privileges] that ?create=true needs, and the optional ones.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
// [which repeats the stream keeps]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#nats
// [size limits]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#a-message-is-too-large
// [what a dry run checks]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#dry-run
// [which losses the inbox can detect]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#receive
// [privileges]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#privileges
package nats
