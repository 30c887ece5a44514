// Package rabbitmq provides a sink and a source for RabbitMQ. Pass [Scheme] to [sink.Parse] or
// [sink.ParseSource].
//
// Begin with [the guide to brokers], which has the set-up and the minimum privileges. The details
// below also apply to the commands "outbox run" and "outbox receive".
//
// # Failures
//
// Only the events of one destination wait if no queue is bound, a queue is full, or the routing key
// is forbidden. The error "takes no messages now" means that the broker's disk or memory is full.
//
// The guide explains the duplicates that [a full queue] with reject-publish causes. The sink
// retries only one message per routing key, with pauses that grow to a minute.
//
// The guide lists the [size limits] above which an event becomes a dead letter.
//
// # Dry run
//
// A dry run fails if the exchange is missing, or the queue that you address through the default
// exchange. It also fails if the routing key or ?max-bytes= would make every event fail. The guide
// lists [what a dry run does not check].
//
// # Receiving
//
// The inbox accepts both header prefixes, "cloudEvents:" and "cloudEvents_". In its routing key, a
// part that contains a placeholder becomes * as a whole, so app.{aggregate_type}-events reads
// everything in app.*.
//
// Only one inbox reads a queue at a time. On a queue that an inbox has created, the broker chooses
// it. On a queue with other arguments, or one that the user may not configure, an inbox waits while
// there is another consumer. It logs queue_in_use, and looks again every 2 s.
//
// # Quorum queues
//
// A quorum queue drops a message whose redeliveries exceed x-delivery-limit. Each restart of an
// inbox can count as a redelivery. To avoid using up the limit during a database outage, the inbox
// starts reading only when its database accepts events.
//
// If the virtual host creates quorum queues by default, the sink (with ?create=true) and the inbox
// declare their queues with x-single-active-consumer and an x-delivery-limit of 2147483647. They
// never change an existing queue. To change a queue's arguments:
//
//  1. Stop the sending worker, and let the inbox empty the queue.
//  2. Delete the queue.
//  3. Start the inbox, and then the sending worker.
//
// # Further privileges
//
// The guide lists the [privileges] for ?create=.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
// [a full queue]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#rabbitmq
// [size limits]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#a-message-is-too-large
// [what a dry run does not check]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#dry-run
// [privileges]: https://github.com/outbox/outbox/blob/main/docs/brokers.md#privileges
package rabbitmq
