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
// event for 30 days. A duplicate within that time is acknowledged, but not stored again. The same
// applies to a signed request that is replayed with different CloudEvents headers.
//
// # How failures are classified
//
// An event is refused if no retry could ever store it, for example because it has no id or its data
// is invalid JSON. A refused event does not block others. [Inbox.ServeHTTP] responds with 422,
// which the sender's webhook turns into a dead letter. [Inbox.Consume] cannot notify the sender, so
// it keeps the whole message as a dead letter of the type "outbox.refused".
//
// Every other failure to store an event is temporary, including an unavailable database, a missing
// privilege, and an error from your own constraints or triggers. ServeHTTP responds with 503, and
// Consume retries the same messages. [Config].Log records the cause as inbox_failing.
//
// # Forwarding received events
//
// A sink that is subscribed to [outbox.AnyType] does not get received events, because two services
// could otherwise send an event back and forth forever. See [outbox.WithReceived] to forward them.
package inbox
