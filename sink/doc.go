// Package sink forwards the events of an outbox to a webhook, a message broker or standard output.
//
// A sink is a ready-made handler that sends each event as a CloudEvent (see [cloudevent]). Create
// one, and subscribe it to a worker like a handler of your own:
//
//	webhook, err := sink.NewWebhook(sink.WebhookConfig{
//		URL:     "https://shipping.example.com/events",
//		Source:  "/outbox/billing",
//		Secrets: []string{os.Getenv("WEBHOOK_SECRET")},
//	})
//	if err != nil {
//		return err
//	}
//	if err := worker.Subscribe(outbox.AnyType, "shipping", webhook); err != nil {
//		return err
//	}
//	return worker.Run(ctx)
//
// The worker retries failures, and keeps the events of each aggregate, such as one invoice, in
// order. Delivery is at least once, so the receiver should deduplicate by the CloudEvents source
// and id. [github.com/outbox/outbox/inbox] does that for a receiver written in Go.
//
// # Choosing a sink
//
//   - [Webhook] posts to an HTTP endpoint. It needs no broker, and the receiver can be written in
//     any language.
//   - [Stdout] writes one line of JSON for each event, for pipes and debugging.
//   - [Discard] drops all events, for measuring the worker.
//
// Each broker has a module of its own, so that a service depends only on the clients that it uses:
//
//   - [github.com/outbox/outbox/sink/kafka] for Kafka
//   - [github.com/outbox/outbox/sink/nats] for NATS JetStream
//   - [github.com/outbox/outbox/sink/rabbitmq] for RabbitMQ
//   - [github.com/outbox/outbox/sink/redis] for Redis Streams
//   - [github.com/outbox/outbox/sink/watermill] for any Watermill publisher
//
// The first four export a [Scheme]. Pass it to [Parse], which opens a sink from the same address
// that `outbox run --sink` accepts:
//
//	s, err := sink.Parse("kafka://localhost:9092/billing.{aggregate_type}", sink.Options{
//		Source:  "/outbox/billing",
//		Schemes: []sink.Scheme{kafka.Scheme},
//	})
//
// Parse succeeds even if the broker is down. Use [Checker] to test the connection at startup, and
// [Closer] to disconnect after the worker has stopped.
//
// During a shutdown, the worker waits for as long as the broker keeps confirming events. It gives
// up after a second without a confirmation. The unconfirmed events are sent again later, so they
// can arrive twice.
//
// # How failures are classified
//
// An event that uses up its attempts becomes a dead letter, and waits for an operator. An outage
// should not have that effect, so a sink wraps its errors to tell the worker their cause:
//
//   - The event can never be delivered ([dispatch.Permanent], [dispatch.Undeliverable]), as with
//     HTTP 422 or a message above the broker's size limit. It becomes a dead letter.
//   - One destination rejects events ([dispatch.Blocked]), such as a missing topic or a full queue.
//     The attempt does not count, and events for other destinations continue.
//   - The receiver is unreachable ([dispatch.Unavailable]). The attempt does not count. Repeated
//     failures open a circuit breaker, and events wait until a probe succeeds.
//   - The receiver asks for less traffic ([dispatch.Throttled]), as with HTTP 429. The attempt does
//     not count, and the subscriber slows down.
//   - The receiver is overloaded ([dispatch.Overloaded]), as with HTTP 503. The attempt does not
//     count. The subscriber slows down if most calls are refused, and stops if all are.
//   - The cause is unclear ([dispatch.PerhapsUnavailable], [dispatch.PerhapsBlocked]), as with an
//     HTTP timeout or 404. Repeated failures count, unless other events show that the receiver is
//     down.
//
// Any other error, such as HTTP 500, is retried according to the worker's retry policy.
//
// A webhook's error quotes the message of a JSON response. If there is none, it quotes field errors
// such as {"errors": {"amount": ["is too low"]}}, or else a reason or code, or else only the names
// of the fields. Other values are left out, because they can repeat the payload.
//
// # Writing a sink
//
// Implement [Sink]. Handle must be safe for concurrent use, and return nil only after the receiver
// has acknowledged the event. Wrap errors as described above. Keep secrets out of them, because
// their text is stored in the database and shown to operators.
//
// Optionally, implement [dispatch.BatchHandler], [Checker] and [Closer], and define a [Scheme] so
// that [Parse] can open the sink. [github.com/outbox/outbox/sink/message] renders events in
// the same format as the built-in broker sinks.
//
// # Receiving from a broker
//
// A [Source] is the counterpart of a broker's sink: it reads the events in the receiving service.
// Open it with [ParseSource], and pass it to [github.com/outbox/outbox/inbox.Inbox.Consume].
// It is unrelated to the configuration fields named Source, which hold the CloudEvents attribute
// that identifies the sender.
//
// # Names for the other modules
//
// [CheckHeader], [CheckPermanent] and [TokenFile] serve the command `outbox`, and [Broken] serves
// the brokers' modules. They can change in any release.
package sink
