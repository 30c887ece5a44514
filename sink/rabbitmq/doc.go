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
// When a full queue with reject-publish refuses a message, every other bound queue still receives a
// copy each time the sink tries. To limit these duplicates, the sink retries only one message per
// routing key, with pauses that grow to a minute.
//
// An event becomes a dead letter if it exceeds ?max-bytes= or the broker's max_message_size, or if
// its headers exceed frame_max.
//
// # Dry run
//
// A dry run fails if the exchange is missing, a queue addressed through the default exchange is
// missing, or the routing key or ?max-bytes= would make every event fail. It checks neither
// bindings nor the permissions to send messages and to create the exchange or queue.
//
// # Receiving
//
// The inbox accepts both header prefixes, "cloudEvents:" and "cloudEvents_". In its routing key, a
// part that contains a placeholder becomes * as a whole, so app.{aggregate_type}-events reads
// everything in app.*.
//
// An inbox logs order_at_risk if the queue already has a consumer and the inbox cannot verify the
// argument x-single-active-consumer. Verification is impossible for a classic queue that has
// additional arguments, or that the inbox's user may not configure.
//
// A message that is not a CloudEvent becomes a dead letter. The inbox also copies it to a queue
// with the suffix ".refused", such as billing.refused. If copying fails, the inbox logs
// refused_not_copied and continues. If your Go program calls the source's Run directly instead of
// the inbox's Consume, no dead letter is stored, so a failed copy loses the message.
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
// With ?create=exchange, the sender needs the permission configure on the exchange. With
// ?create=true, it needs configure, write and read on "outbox".
//
// The copy of refused messages is optional. For the queue billing, it requires configure on
// billing.refused, and write on amq.default.
//
// [the guide to brokers]: https://github.com/outbox/outbox/blob/main/docs/brokers.md
package rabbitmq
