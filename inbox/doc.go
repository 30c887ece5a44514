// Package inbox receives events from other services, and stores them in this service's own outbox.
//
// The service's worker then handles them like its own events: in order within each aggregate, with
// retries and dead letters, and exactly once with [outbox.TypedTx]. The sender waits only for the
// commit, and not for the handlers.
//
// An [Inbox] is an [http.Handler]. Serve it at the URL to which the sender's [sink.Webhook] posts:
//
//	in, err := inbox.New(inbox.Config{
//		DB:      pool,
//		Secrets: []string{os.Getenv("WEBHOOK_SECRET")},
//	})
//	if err != nil {
//		return err
//	}
//	mux.Handle("POST /events", in)
//
// The sender can be any producer of CloudEvents that signs with Standard Webhooks. The database
// role needs the privileges of a publisher, and SELECT and INSERT on events.outbox_received.
//
// # Receiving from a broker
//
// Open a [sink.Source] with the scheme of the broker's module, and pass it to [Inbox.Consume]:
//
//	source, err := sink.ParseSource("nats://localhost:4222?group=shipping", sink.SourceOptions{
//		Schemes: []sink.Scheme{nats.Scheme},
//	})
//	if err != nil {
//		return err
//	}
//	return in.Consume(ctx, source)
//
// Give each service a group name of its own. A message is acknowledged only after its commit.
//
// There are sources for Kafka, NATS JetStream, RabbitMQ and Redis Streams. For another broker,
// implement [github.com/outbox/outbox/sink/message.Reader], as in the example of
// [Inbox.Consume], or call [Inbox.Store] from your own consumer loop.
//
// # Receiving in your own transaction
//
// [Receive] and [ReceiveSQL] store events atomically with your own statements, such as the update
// of a cursor into a feed that you poll. They need no [Inbox].
//
// # Duplicates
//
// Senders deliver at least once. The table events.outbox_received records the source and id of each
// event for 30 days. A duplicate within that time is acknowledged, but not stored again.
//
// For a signed request, the inbox also records a hash of the secret, the webhook-id and the body. A
// captured request is therefore not stored again, even if somebody changes its unsigned ce-
// headers.
//
// # How failures are classified
//
// An event is refused if no retry could ever store it, for one of these reasons:
//
//   - The message is not a CloudEvent, or is compressed.
//   - The id, source or type is missing, or the time is invalid.
//   - The data is declared as JSON or base64, but cannot be decoded.
//   - The data is in a field with the wrong name, such as Data or payload.
//   - An attribute has two values, a JSON object has a duplicate field, or both data and
//     data_base64 are present.
//   - An attribute or the JSON data contains a NUL, invalid UTF-8, or half of a surrogate pair.
//   - The database's encoding cannot represent a character, such as € in LATIN1.
//   - A number is too large for jsonb, or the event exceeds one of the [limits].
//
// A refused event does not block others. [Inbox.ServeHTTP] responds with 422, which the sender's
// webhook turns into a dead letter. [Inbox.Consume] cannot notify the sender, so it keeps the whole
// message as a dead letter of the type "outbox.refused".
//
// Every other failure to store an event is temporary. Examples are an unavailable or read-only
// database, a missing privilege, an id sequence that is behind the table, a full NOTIFY queue,
// row-level security, and your own constraints or triggers. ServeHTTP responds with 503, and
// Consume retries the same messages. [Config].Log records the cause as inbox_failing.
//
// # How an event is stored
//
// The manual says [where each attribute is stored]. The time is stored to the microsecond. The
// attribute aggregatekey is stored as metadata.aggregate_key, if the subject is the key's hash.
//
// How the data is stored depends on its content type:
//
//   - JSON is stored as jsonb. Numbers keep their exact value, but white space and the order of
//     fields are lost.
//   - UTF-8 text, such as text/plain or XML, is stored as a JSON string.
//   - Binary data, including data_base64, is stored as a base64 string, and metadata.data_base64 is
//     true. In a handler, e.Metadata.Binary is true, and [outbox.Typed] decodes the data into a
//     []byte. Text is treated as binary if it contains a NUL, or if it is in another charset and is
//     not plain ASCII.
//
// metadata.cloudevent preserves the original subject, time, datacontenttype, dataschema and
// extensions. A handler reads them with, for example, e.Metadata.Attributes.Get("subject"). Three
// redundant values are omitted: the content type application/json, a subject that equals the
// aggregate_id, and a time in UTC with six decimals.
//
// If your database's encoding is not UTF8, a non-ASCII aggregatekey is kept only in
// metadata.cloudevent, percent-encoded. Handlers and sinks still get the key, but commands show the
// aggregate's UUID.
//
// # Refused messages
//
// To handle refused messages in code, subscribe to outbox.refused by name. A subscription to all
// types (*) does not include them. The event's data has these fields:
//
//	reason               why the inbox refused the message
//	place                where the message was in the broker
//	body                 the message's body
//	headers, properties  lists of names and values; Kafka's message key is a property
//
// A name, value or body that is not readable ASCII is stored in name_base64, value_base64 or
// body_base64 instead.
//
// If the broker redelivers a refused message, the inbox stores it only once. On RabbitMQ, identical
// messages are treated as one message. If the stored copy would exceed the size limit, the message
// stays in the broker, and the inbox waits.
//
// # Forwarding received events
//
// A sink that is subscribed to [outbox.AnyType] does not get received events, because two services
// could otherwise send an event back and forth forever. See [outbox.WithReceived] to forward them.
//
// If a sink skips a received event and no subscriber in any group handles it, the event becomes a
// dead letter. The sink notices another group's new subscription within a second after that group's
// new version has taken over.
//
// A forwarded event has the forwarding service's source. If the sender set no aggregatetype, the
// sender's source is forwarded as that attribute. Otherwise it is lost, and every event from Outbox
// has an aggregatetype.
//
// A forwarded event keeps its aggregate key, its dataschema and its extensions. The binary format
// limits their number and size (see the [limits]). The structured format does not. If the original
// subject, datacontenttype or aggregatekey differs from what Outbox sends, it is forwarded as
// receivedsubject, receivedcontenttype or receivedaggregatekey.
//
// Text is forwarded as a JSON string. Binary data is forwarded as the body, with its original
// content type, or as data_base64 in the structured format.
//
// [limits]: https://github.com/outbox/outbox/blob/main/docs/limits.md#sending-and-receiving
// [where each attribute is stored]: https://github.com/outbox/outbox/blob/main/docs/inbox.md#what-is-kept
package inbox
